"""Right answers pass, wrong ones fail, and mistakes in Python are shown at their line."""

import pytest

from quorate.chaos.exercises import runs
from quorate.chaos.exercises.grading import EXERCISES, Trial, load
from quorate.chaos.exercises.starters.commit import is_committed
from quorate.chaos.simulation.replay.recording import Detail
from quorate.chaos.simulation.runner import simulate
from tests.chaos.exercises.answers import RIGHT, WRONG, source


@pytest.fixture
def grade(command_line):
    def run(name, text, *options, **variables):
        (command_line.directory / f"{name}.py").write_text(text)
        return command_line.run("chaos", "grade", name, *options, **variables)

    return run


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "number"), [(n, i) for n in RIGHT for i in range(1, len(RIGHT[n]))]
)
def test_a_right_answer_in_another_style_passes(command_line, name, number):
    """`test_lessons.py` grades the usual answers."""
    (command_line.directory / f"{name}.py").write_text(source(name, RIGHT[name][number]))

    with command_line.running("chaos", "grade", name, "--seeds", "1") as process:
        said = process.stdout.read()

        assert process.wait() == 0, said
    assert said.count("passed  ") == len(EXERCISES[name].scripted) + 1


@pytest.mark.long
@pytest.mark.parametrize(("name", "mistake"), [(n, each) for n in WRONG for each in WRONG[n]])
def test_a_wrong_answer_fails_in_a_kept_run(grade, name, mistake):
    done = grade(name, source(name, WRONG[name][mistake]), "--seeds", "0")

    assert (done.returncode, done.stderr) == (1, "")
    assert "FAILED" in done.stdout
    assert "True or False" not in done.stdout


@pytest.mark.long
@pytest.mark.parametrize("name", RIGHT)
def test_with_rafts_rule_a_run_is_that_of_the_product(name, tmp_path):
    (file := tmp_path / "answer.py").write_text(source(name, RIGHT[name][0]))

    report = Trial(EXERCISES[name], load(EXERCISES[name], file), runs.FIGURE_8).run()

    assert report == simulate(runs.FIGURE_8.plan)


def test_the_starter_for_commits_loses_an_entry_in_figure_8():
    report = Trial(EXERCISES["commit"], is_committed, runs.FIGURE_8).run()

    assert [each.rule for each in report.violations] == ["committed entries are never lost"]


def test_a_refused_pre_vote_keeps_every_node_from_raising_its_term():
    trial = Trial(EXERCISES["vote"], lambda _voter, _candidate: False, runs.NO_FAULT)

    assert trial.run().violations[0].rule == "a connected majority commits entries"
    assert {view.term for view in trial.recording.views.values()} == {0}


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "mistake", "run", "needless"),
    [
        ("vote", "strictly newer", runs.NO_FAULT, "last_index=1, last_term=0)) returned False"),
        ("append", "only at the end", runs.CONFLICTING_LOG, "previous_index=1, previous_term=0"),
        ("commit", "all", runs.TWO_OF_FIVE_DIE, "is_committed(Leader("),
    ],
)
def test_a_rule_that_is_too_strict_is_shown_its_refusals(name, mistake, run, needless, tmp_path):
    (file := tmp_path / "answer.py").write_text(source(name, WRONG[name][mistake]))
    trial = Trial(EXERCISES[name], load(EXERCISES[name], file), run)

    trial.run()

    steps = trial.recording.steps
    stops = [line for step in steps if step.detail is Detail.MAIN for line in step.lines]
    assert needless in trial.explanation
    assert needless in "".join(steps[-1].notes)
    assert needless in "".join(stops)


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "status", "said"),
    [
        (source("vote", "a.term"), 1, 'vote.py", line 2, in grants_vote\n    return a.term'),
        (source("vote", "__import__('sys').exit(0)"), 1, 'vote.py", line 2'),
        (source("vote", "None"), 1, "returned None"),
        (source("vote", "a >"), 2, 'vote.py", line 2'),
        ("\n\nimport no_such_module", 2, 'vote.py", line 3'),
        ("def grants_vote(a): ...", 2, "grants_vote with two parameters"),
        ("", 2, "must define a function grants_vote"),
    ],
)
def test_a_mistake_in_python_is_shown_without_our_frames(grade, text, status, said):
    done = grade("vote", text)

    assert done.returncode == status
    assert said in done.stdout + done.stderr
    assert "grading.py" not in done.stdout + done.stderr


@pytest.mark.long
def test_a_rule_may_record_its_vote_as_the_paper_does():
    def grants_vote(voter, candidate):
        voter.voted_for = voter.voted_for or candidate.name
        return voter.voted_for == candidate.name

    assert not Trial(EXERCISES["vote"], grants_vote, runs.NO_FAULT).run().violations


@pytest.mark.long
def test_the_first_failure_is_opened_in_the_browser(grade):
    done = grade("commit", source("commit", "True"), "--open", BROWSER="echo opened %s")

    assert "opened file://" in done.stdout


@pytest.mark.long
def test_a_students_file_is_never_overwritten(command_line):
    (file := command_line.directory / "vote.py").write_text("mine")

    done = command_line.run("chaos", "exercise", "vote")

    assert (done.returncode, file.read_text()) == (2, "mine")
