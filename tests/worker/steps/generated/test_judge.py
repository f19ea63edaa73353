"""The judge accepts what the manual allows, and not the cases next to it."""

from __future__ import annotations

import pytest

from tests.worker.steps.generated.judge import violations
from tests.worker.steps.generated.ledger import Call, Ending, Ledger, Outcome, Run, Work


def run_of(number, **fields):
    return Run(number, 0, 0, is_child=False, task_id="a", turn=0, piece="", **fields)


def call_of(run, label, **options):
    known = {"compensating": frozenset(), "behind": (), "known": frozenset()}
    return Call(run, Work(label, **options), label, 1, follows_cancel=False, **known)


def kinds_of(**fields):
    return [kind for kind, _ in violations(Ledger(replays=False, **fields), "async")]


@pytest.mark.parametrize(
    ("is_refused", "calls", "kinds"),
    [(True, 0, []), (True, 1, ["stopped"]), (False, 0, ["stopped"])],
)
def test_only_a_refused_run_without_effects_may_see_a_cancelled_child(is_refused, calls, kinds):
    run = run_of(1, is_refused=is_refused, seen={"child1": Outcome("cancelled")})

    assert kinds_of(runs=[run], calls=[call_of(run, "do2")] * calls) == kinds


@pytest.mark.parametrize(("functions", "kinds"), [(0, []), (1, ["not compensated"])])
def test_only_a_crash_between_steps_may_leave_a_saga_open(functions, kinds):
    first, last = run_of(1), run_of(2, is_cut_off=True, has_crashed=True)
    calls = [call_of(first, "do2", opens="saga1"), *[call_of(last, "do3")] * functions]
    calls[0].has_effect = True
    endings = [Ending("failed", "crashed", [])]

    assert kinds_of(runs=[first, last], calls=calls, endings=endings) == kinds
