"""A generated workflow ends as it would without a replay, or stops before any further effect."""

from __future__ import annotations

from collections import Counter

import pytest

from quorate.worker.steps.matching.record import Record
from quorate.worker.steps.plain_data import Copier
from quorate.worker.steps.running import patience
from tests.seeds import SEED
from tests.worker.steps.generated import changes


@pytest.fixture(autouse=True)
def _no_branch_does_io(monkeypatch):
    monkeypatch.setattr(patience, "MISSING_SECONDS", 0)


def judged(cluster, first, count):
    """The violations with their programs, and how many workflows have ended with each status."""
    found, statuses = [], Counter()
    for trial, ended in changes.run(cluster, range(first, first + count)):
        statuses[ended["status"]] += 1
        if violation := changes.violation(trial, ended):
            code = (changes.source(trial.program, is_new=is_new) for is_new in (False, True))
            facts = trial.program.seed, violation, ended["error"], [*trial.world.effects.values()]
            found.append("\n".join([repr(facts), *code]))
    return found, statuses


@pytest.mark.parametrize(
    ("first", "count"),
    [
        pytest.param(0, 30, marks=pytest.mark.slow),
        pytest.param(30, 170, marks=pytest.mark.long),
        pytest.param(200, 500, marks=pytest.mark.search),
    ],
)
def test_queries_changed_data_and_changed_code_cause_no_wrong_effect(quorate_cluster, first, count):
    found, statuses = judged(quorate_cluster, SEED + first, count)

    assert not found, min(found, key=len)
    assert min(statuses["completed"], statuses["failed"]) >= count / 20


def _without_traces(record, steps=Record._steps):
    return (entry for entry in steps(record) if entry.name in record._journal.steps)


# For each bug: its patch, and the seed of a program that shows it.
BUGS = {
    "a run passes saved steps by": ((Record, "unmade", lambda *_: None), 4),
    "a resume forgets a failed step": ((Record, "_steps", _without_traces), 40),
    "a function shares its data": ((Copier, "copy", lambda _copier, value: value), 13),
}


@pytest.mark.long
@pytest.mark.parametrize("bug", BUGS)
def test_the_judge_finds_a_planted_bug(quorate_cluster, monkeypatch, bug):
    patch, seed = BUGS[bug]
    monkeypatch.setattr(*patch)

    assert judged(quorate_cluster, seed, 1)[0]
