"""The judge notices when one rule of the worker or the cluster is switched off."""

from __future__ import annotations

import pytest

from quorate.cluster.state_machine.operations import ancestors
from quorate.cluster.state_machine.workflows import resuming
from quorate.cluster.state_machine.workflows.steps import (
    compensations,
    erased_children,
    reopening,
    resumable_children,
    settling,
    step_counts,
    step_keys,
    step_losses,
    step_pages,
    step_retries,
    steps,
)
from quorate.worker import handler
from quorate.worker.steps import versions
from quorate.worker.steps.core import replay
from quorate.worker.steps.core.replay import Replay
from quorate.worker.steps.core.wait_order import Order
from quorate.worker.steps.interpreter.generators import Generators
from quorate.worker.steps.matching import inputs
from quorate.worker.steps.matching.matching import Matching
from quorate.worker.steps.patches import Guesses, Patches
from quorate.worker.steps.running import attempts
from quorate.worker.steps.running.attempts import Attempts
from quorate.worker.steps.running.cancels import Cancels
from quorate.worker.steps.shells.event_loop import AsyncioShell
from tests.seeds import SEED
from tests.worker.steps.generated.advice import BillingTrials
from tests.worker.steps.generated.trials import Settings, run_trials

pytestmark = pytest.mark.search


def returning(value):
    return lambda _real, *_arguments: value


def take_by_name(real, order):
    """Of the waits that can end, take the one with the first name."""
    order._due, others = [min(order._due, key=lambda each: each[1])], order._due
    order.fresh += [each[2] for each in others if each is not order._due[0]]
    return real(order)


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


def cancel_each_match(_real, line, *_others):
    return ancestors.Target(line[-1])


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


# For each rule: the patch that switches it off, the statements that need it, and what goes wrong.
RULES = {
    "order": (
        (Order, "take", take_by_name), "gather as_completed sleep", "diverged",
    ),
    "no start before all is delivered": (
        (AsyncioShell, "_end_next", start_early), "background wait sleep", "revived",
    ),
    "fixed sets in results": (
        (replay, "with_sorted_sets", leave_unsorted), "set sleep", "wrong result",
    ),
    "fixed sets in data": (
        (handler, "with_sorted_sets", leave_unsorted), "set sleep", "wrong result",
    ),
    "comparing inputs": (
        (inputs, "digest", returning(None)), "shuffle", "wrong result",
    ),
    "stop at a passed compensation": (
        (Matching, "_compensations", returning({})), "saga own_error", "passed",
    ),
    "a cancel waits for compensations": (
        (Replay, "request_cancel", cancel_compensations_too), "saga failing", "half compensated",
    ),
    "a cancelled branch finishes its compensation": (
        (Cancels, "_spares", returning(False)), "saga failing task_group",
        "half compensated",
    ),
    "own attempts": (
        (Attempts, "_attempt_of", use_attempt_of_task), "all flaky own_attempts", "attempts",
    ),
    "marking before the start": (
        (Attempts, "_must_be_announced", returning(False)), "saga", "not compensated",
    ),
    "saved timeouts": (
        (AsyncioShell, "on_timer", fire_unsaved), "timeout wait_for", "diverged",
    ),
    "a cleanup finishes": (
        without("protects_cleanup"), "cleanup manager", "half compensated",
    ),
    "abandoned generators are closed": (
        without("closes_generators"), "generator failing", "not cleaned up",
    ),
    "steps wait for an abandoned generator": (
        (Generators, "held", returning(set())), "generator saga failing", "overtaken",
    ),
    "a failure cancels the branches": (
        without("cancels_branches"), "gather saga failing sleep", "not compensated",
    ),
    "a compensation waits for children": (
        without("awaits_children"), "saga race failing", "overtaken",
    ),
    "a timeout keeps a cancel": (
        without("keeps_cancel"), "outlasted", "lost cancel",
    ),
    "one path of a patch": (
        without("keeps_one_path"), "patch gather sleep signal", "both paths",
    ),
    "a note that code has not asked": (
        (Patches, "take_notes", returning([])), "patch signal sleep", "both paths",
    ),
    "a second answer after a removed patch": (
        (Guesses, "conflict", returning(None)), "patch sleep", "both paths",
    ),
    "no timer is named after a patch": (
        (AsyncioShell, "_end_early_patch", returning(False)), "patch timeout flaky sleep",
        "stopped",
    ),
    "children resume in place": (
        (resuming, "plan", returning(resuming.NO_PLAN)), "piece failing", "unlike its twin",
    ),
    "an unknown outcome keeps its key": (
        (attempts, "is_uncertain", returning(False)), "lost_answer", "changed key",
    ),
    "a cancel by filter goes through the ancestors": (
        (ancestors, "_of_cancel", cancel_each_match), "by_filter saga piece failing",
        "half compensated",
    ),
}  # fmt: skip


# The same, with what the operator does in place of the statements.
RULES_OF_MENDING = {
    "completed steps stay": (
        (resuming, "plan", returning(resuming.NO_PLAN)), "parent restore", "second effect",
    ),
    "an erased child stays away": (
        (erased_children, "note", returning(None)), "erase", "erased child ran",
    ),
    "siblings stay": ((reopening, "reopen", discard_all_failures), "child", "sibling touched"),
    "a new default is no change": ((step_pages, "_resumable", returning(())), "field", "stopped"),
}  # fmt: skip


def plant(monkeypatch, owner, name, patch):
    real = getattr(owner, name)

    def planted(*arguments, **options):
        return patch(real, *arguments, **options)

    monkeypatch.setattr(owner, name, planted if callable(patch) else patch)


@pytest.mark.parametrize("rule", RULES_OF_MENDING)
def test_the_judge_notices_a_missing_rule_of_mending(monkeypatch, rule):
    bug, mends, expected = RULES_OF_MENDING[rule]
    plant(monkeypatch, *bug)
    options = {"kinds": frozenset({"piece", "fan_out", "failing"}), "mends": tuple(mends.split())}

    report = run_trials(
        Settings(seed=SEED, workflows=1_000, points=2, only_mending=True, until=expected, **options)
    )

    assert expected in report.violations, report.text()


@pytest.mark.parametrize("rule", RULES)
def test_the_judge_notices_a_missing_rule(monkeypatch, rule):
    bug, statements, expected = RULES[rule]
    plant(monkeypatch, *bug)
    used = frozenset(statements.split())

    report = run_trials(
        Settings(
            seed=SEED,
            workflows=5_000,
            points=4,
            kinds=used,
            until=expected,
            patience_seconds=5,
            mends=(),
        )
    )

    assert expected in report.violations, report.text()


def test_the_bank_notices_a_resume_that_renews_the_keys(monkeypatch):
    def renewing(real, task, step, *, keeps_keys):
        return real(task, step, keeps_keys=False) or keeps_keys

    plant(monkeypatch, step_keys, "needs_new_key", renewing)
    settings = Settings(seed=SEED, workflows=300, at_once=3, until="charged twice")

    report = run_trials(settings, kind=BillingTrials)

    assert "charged twice" in report.violations, report.text()


def test_the_bank_notices_a_failure_that_hides_a_cancel(monkeypatch):
    """Only a later resume delivers the cancel, and it discards the failed charge first.

    If the customer then wants the work after all, the clerk finds no charge to go back to, and the
    refunded charge runs again with its old key. Few programs get that far.
    """
    plant(monkeypatch, step_retries, "cancel_failures", lambda *_given, **_options: False)
    settings = Settings(seed=SEED, workflows=1_000, at_once=3, until="not charged")

    report = run_trials(settings, kind=BillingTrials)

    assert "not charged" in report.violations, report.text()


def pass_all(real, task, past=()):
    """Whoever names one compensation goes past all."""
    return real(task, compensations._completed(task) if past else past)


def run_accepted_again(real, state, task, settlement, content_type):
    steps.discard(state, task, settlement.accepted)
    step_counts.renew_keys_of(state, task, task.run.steps, [e.name for e in settlement.accepted])
    real(state, task, settlement, content_type)


def accept_mix_up(real, matching):
    return None if any(each.is_accepted for each in matching._saved.values()) else real(matching)


def take_back_all_failures(real, state, task, _passed):
    """Going past a flag also forgets the compensations before it."""
    real(state, task, compensations._completed(task))


# For each rule: the patch that switches it off, and what goes wrong.
RULES_OF_SETTLING = {
    "a given step does not run": ((settling, "_give", returning(None)), "charged twice"),
    "each compensation is named": ((compensations, "why_undone", pass_all), "not charged"),
    "only the last steps are taken back": (
        (settling, "take_back", take_back_all_failures), "not charged",
    ),
    "an accepted step keeps its result": (
        (settling, "carry_out", run_accepted_again), "charged twice",
    ),
    "a mix-up is not accepted": ((Matching, "mix_up", accept_mix_up), "charged twice"),
}  # fmt: skip


@pytest.mark.parametrize("rule", RULES_OF_SETTLING)
def test_the_bank_notices_a_missing_rule_of_settling(monkeypatch, rule):
    bug, expected = RULES_OF_SETTLING[rule]
    plant(monkeypatch, *bug)
    kinds = frozenset({"saga", "failing", "lost_answer"})
    settings = Settings(seed=SEED, workflows=600, kinds=kinds, patience_seconds=10, until=expected)

    report = run_trials(settings, kind=BillingTrials)

    assert expected in report.violations, report.text()
