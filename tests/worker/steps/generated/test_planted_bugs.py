"""The judge notices when one rule of the worker or the cluster is switched off.

Each rule has the seed of a program that shows it.
"""

from __future__ import annotations

import pytest

from quorate.base.values.step_values import StepStatus
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.records import pauses
from quorate.cluster.state_machine.tasks import transitions
from quorate.cluster.state_machine.workflows import resuming
from quorate.cluster.state_machine.workflows.steps import (
    compensations,
    erased_children,
    pausing,
    reopening,
    resumable_children,
    settling,
    step_counts,
    step_losses,
    step_pages,
    step_retries,
    steps,
    unpausing,
)
from quorate.worker import handler
from quorate.worker.steps import versions
from quorate.worker.steps.core import saved_results
from quorate.worker.steps.core.replay import Replay
from quorate.worker.steps.matching import given
from quorate.worker.steps.matching.matching import Matching
from quorate.worker.steps.running.attempts import Attempts
from quorate.worker.steps.shells.event_loop import AsyncioShell
from tests.worker.steps.generated.advice import BillingTrials
from tests.worker.steps.generated.outages import OutageTrials
from tests.worker.steps.generated.trials import Report, Settings, run_trials

pytestmark = pytest.mark.long

ROUNDS_MAX = 5


def returning(value):
    return lambda _real, *_arguments: value


def start_early(real, shell):
    shell._order.next_position()
    shell.replay.start_all()
    shell._engine.attempts.start_due()
    return real(shell)


def cancel_compensations_too(real, replay):
    for wait in replay.waits:
        for step in (wait.step, *wait.step.singles()):
            step.compensates, step.is_protected = None, False
    return real(replay)


def use_attempt_of_task(_real, own, _step):
    return own._context.attempt


def fire_unsaved(_real, shell, timer):
    shell._timeouts.forget(timer)
    timer.fire()


def leave_unsorted(_real, value):
    return value


def discard_all_failures(real, state, parent, step, cancelled):
    """Treat the parent of a retried child as a retry of the parent would."""
    real(state, parent, step, cancelled)
    own = parent.run.steps
    lost = [each for each in step_losses.lost_steps(own, None) if each.position]
    resumable_children.keep_children(state, parent, own, lost, None)
    step_retries.discard_plainly(state, parent, own, lost)


def without(rule):
    """The patch that switches one of the `Rules` of the third version off."""
    return versions.NEWEST, rule, False


# For each rule: the patch that switches it off, the statements that need it, what goes wrong, and
# the seed of a program that shows it.
RULES = {
    "no start before all is delivered": (
        (AsyncioShell, "_end_next", start_early), "background wait sleep", "revived", 24,
    ),
    "fixed sets in results": (
        (saved_results, "with_sorted_sets", leave_unsorted), "set sleep", "wrong result", 14,
    ),
    "fixed sets in data": (
        (handler, "with_sorted_sets", leave_unsorted), "set sleep", "wrong result", 6,
    ),
    "comparing inputs": ((given, "digest", returning(None)), "shuffle", "wrong result", 4),
    "stop at a passed compensation": (
        (Matching, "_compensations", returning({})), "saga own_error", "passed", 3,
    ),
    "a cancel waits for compensations": (
        (Replay, "request_cancel", cancel_compensations_too), "saga failing", "half compensated", 6,
    ),
    "own attempts": (
        (Attempts, "_attempt_of", use_attempt_of_task), "all flaky own_attempts", "attempts", 12,
    ),
    "saved timeouts": (
        (AsyncioShell, "on_timer", fire_unsaved), "timeout wait_for", "diverged", 20,
    ),
    "a cleanup finishes": (without("protects_cleanup"), "cleanup manager", "half compensated", 11),
    "abandoned generators are closed": (
        without("closes_generators"), "generator failing", "not cleaned up", 4,
    ),
    "a timeout keeps a cancel": (without("keeps_cancel"), "outlasted", "lost cancel", 4),
    "children resume in place": (
        (resuming, "plan", returning(resuming.NO_PLAN)), "piece failing", "unlike its twin", 3,
    ),
}  # fmt: skip


# The same, with what the operator does in place of the statements.
RULES_OF_MENDING = {
    "completed steps stay": (
        (resuming, "plan", returning(resuming.NO_PLAN)), "parent restore", "second effect", 3,
    ),
    "an erased child stays away": (
        (erased_children, "note", returning(None)), "erase", "erased child ran", 1,
    ),
    "siblings stay": ((reopening, "reopen", discard_all_failures), "child", "sibling touched", 6),
    "a new default is no change": (
        (step_pages, "_resumable", returning(())), "field", "stopped", 3,
    ),
}  # fmt: skip


def plant(monkeypatch, owner, name, patch):
    real = getattr(owner, name)

    def planted(*arguments, **options):
        return patch(real, *arguments, **options)

    monkeypatch.setattr(owner, name, planted if callable(patch) else patch)


def assert_found(expected, seed, kind=None, **options):
    """A seed fixes the program and its faults, but not their timing. So it has several rounds."""
    settings = Settings(until=expected, patience_seconds=5, seed=seed, programs=1, **options)
    report = Report()
    for _ in range(ROUNDS_MAX):
        if expected not in report.violations:
            run_trials(settings, report, kind)
    assert expected in report.violations, report.text()


@pytest.mark.parametrize("rule", RULES_OF_MENDING)
def test_the_judge_notices_a_missing_rule_of_mending(monkeypatch, rule):
    bug, mends, expected, seed = RULES_OF_MENDING[rule]
    plant(monkeypatch, *bug)
    options = {"kinds": frozenset({"piece", "fan_out", "failing"}), "mends": tuple(mends.split())}

    assert_found(expected, seed, points=2, only_mending=True, **options)


@pytest.mark.parametrize("rule", RULES)
def test_the_judge_notices_a_missing_rule(monkeypatch, rule):
    bug, statements, expected, seed = RULES[rule]
    plant(monkeypatch, *bug)

    assert_found(expected, seed, points=4, kinds=frozenset(statements.split()), mends=())


def run_accepted_again(real, state, task, settlement, content_type):
    steps.discard(state, task, settlement.accepted)
    step_counts.renew_keys_of(state, task, task.run.steps, [e.name for e in settlement.accepted])
    real(state, task, settlement, content_type)


def take_back_all_failures(real, state, task, _passed):
    """Going past a flag also forgets the compensations before it."""
    real(state, task, compensations._completed(task))


# For each rule: the patch that switches it off, what goes wrong, and the seed.
RULES_OF_SETTLING = {
    "a given step does not run": ((settling, "_give", returning(None)), "charged twice", 9),
    "only the last steps are taken back": (
        (settling, "take_back", take_back_all_failures), "not charged", 5,
    ),
    "an accepted step keeps its result": (
        (settling, "carry_out", run_accepted_again), "charged twice", 12,
    ),
}  # fmt: skip


@pytest.mark.parametrize("rule", RULES_OF_SETTLING)
def test_the_bank_notices_a_missing_rule_of_settling(monkeypatch, rule):
    bug, expected, seed = RULES_OF_SETTLING[rule]
    plant(monkeypatch, *bug)

    assert_found(expected, seed, BillingTrials, kinds=frozenset({"saga", "failing", "lost_answer"}))


def fail_function(_real, state, task, step, _attempts, outcome):
    steps.end(state, task, step, StepStatus.FAILED, outcome)


def fail_child(_real, state, child, error, worker_id):
    transitions.finish(state, child, FAILED, worker_id, error=error)


def renew_paused_keys(real, state, task):
    if names := [each.name for each in pauses.paused_steps(task)]:
        steps.discard(state, task, [])  # Workers then read the keys again.
        step_counts.renew_keys_of(state, task, task.run.steps, names)
    real(state, task)


def run_given_again(_real, state, task, *_given):
    unpausing.try_again(state, task)


# For each rule: the patch that switches it off, what goes wrong, and the seed.
RULES_OF_PAUSES = {
    "a function pauses": (
        (pausing, "pause_function", fail_function), "refunded without a cause", 9,
    ),
    "a child pauses": ((pausing, "pause_child", fail_child), "refunded without a cause", 10),
    "a resume keeps the key": ((unpausing, "try_again", renew_paused_keys), "charged twice", 1),
    "a given step does not run": ((unpausing, "_give", run_given_again), "charged twice", 4),
}  # fmt: skip


@pytest.mark.parametrize("rule", RULES_OF_PAUSES)
def test_the_bank_notices_a_missing_rule_of_pauses(monkeypatch, rule):
    bug, expected, seed = RULES_OF_PAUSES[rule]
    plant(monkeypatch, *bug)

    assert_found(expected, seed, OutageTrials, kinds=frozenset({"saga", "child", "piece"}))
