"""The exercise `log`: right answers pass, and a replay ends at the call that was wrong."""

import re

import pytest

from quorate.chaos.exercises import runs
from quorate.chaos.exercises.follower_log import COMMITS, CONFIRMS, KEEPS, NOT_STORED
from quorate.chaos.exercises.grading import CATCHES_UP, EXERCISES, Trial, load
from quorate.chaos.simulation.runner import CONVERGES
from tests.chaos.exercises.log_answers import RIGHT, WRONG

pytestmark = pytest.mark.long

LOG = EXERCISES["log"]


@pytest.fixture
def try_out(tmp_path):
    def run(source, run):
        (file := tmp_path / "log.py").write_text(source)
        trial = Trial(LOG, load(LOG, file), run)
        return trial, trial.run().violations

    return run


@pytest.mark.parametrize("style", RIGHT)
def test_a_right_answer_passes(try_out, style):
    for run in (*LOG.scripted, runs.random_run(0)):
        assert try_out(RIGHT[style], run)[1] == (), run.title


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mistake", "run", "promise", "shown"),
    [
        ("a heartbeat skips the check", runs.SLOW_REFUSAL, CONFIRMS, "Heartbeat: .* its own has"),
        ("truncates without a conflict", runs.SLOW_CATCH_UP, KEEPS, "Append .* node1 deletes"),
        (
            "commits to the end of its log",
            runs.SLOW_CATCH_UP,
            COMMITS,
            r"Append entry 2 .* node1 commits entries 2 to \d\d",
        ),
    ],
    ids=["heartbeat", "truncation", "commit"],
)
def test_the_replay_ends_at_the_step_with_a_classic_mistake(try_out, mistake, run, promise, shown):
    trial, violations = try_out(WRONG[mistake], run)

    last = trial.recording.steps[-1]  # The page opens here.
    assert run in LOG.scripted
    assert violations[0].rule == promise
    assert re.match(shown, " ".join([trial.recording.messages[last.message].text, *last.lines]))
    assert re.match(r"node1: append_entries\(.*\) returned \(", last.notes[-1])


@pytest.mark.parametrize(
    ("mistake", "run", "promise"),
    [
        ("a heartbeat skips the term", runs.SLOW_REFUSAL, CONFIRMS),
        ("no check of the term", runs.SLOW_CATCH_UP, CONFIRMS),
        ("never truncates", runs.SLOW_CATCH_UP, CONFIRMS),
        ("keeps what follows a conflict", runs.SLOW_CATCH_UP, "log matching"),
        ("appends what it has", runs.SLOW_CATCH_UP, "log matching"),
        ("commits as far as the leader", runs.SLOW_CATCH_UP, COMMITS),
        ("commits all that it gets", runs.NO_FAULT, COMMITS),
        ("returns an empty log", runs.NO_FAULT, CONFIRMS),
        ("never commits", runs.LEADER_DIES, CATCHES_UP),
        ("a heartbeat commits nothing", runs.SLOW_CATCH_UP, CONVERGES),
        ("only at the end", runs.SLOW_CATCH_UP, CATCHES_UP),
    ],
)
def test_another_mistake_fails_in_a_kept_run(try_out, mistake, run, promise):
    assert run in LOG.scripted
    assert try_out(WRONG[mistake], run)[1][0].rule == promise


@pytest.mark.parametrize(
    ("mistake", "said"),
    [
        ("keeps what follows a conflict", r"replaced entry \d+, but kept its old entry"),
        ("appends what it has", r"added entry \d+"),
        ("commits as far as the leader", r"committed up to \d+, but its log ends"),
    ],
)
def test_the_replay_shows_no_other_log_in_place_of_an_impossible_one(try_out, mistake, said):
    trial, violations = try_out(WRONG[mistake], runs.SLOW_CATCH_UP)

    assert re.match(f"node1 {said}.*{NOT_STORED}$", violations[0][2])
    assert not re.search("node1 (deletes|appends|commits)", str(trial.recording.steps[-1].lines))


@pytest.mark.parametrize("result", [True, [0, 0], ([0, 0], None), (["0"], 1), (1, [0, 0])])
def test_a_result_of_another_form_is_explained(result):
    _, promise, what = Trial(LOG, lambda *_: result, runs.NO_FAULT).run().violations[0]

    assert promise == "your function must return a list of terms and a commit index, or None"
    assert what.endswith(f"returned {result}")
