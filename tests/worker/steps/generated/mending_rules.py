"""The judge's rules for a workflow that an operator has mended.

It imports nothing from Quorate. The runs after the n-th `Mend` have `retries` of n.
"""

from __future__ import annotations

from itertools import combinations

from tests.worker.steps.generated.ledger import grouped


def violations(ledger):
    yield from _second_effects(ledger)
    yield from _erased_effects(ledger)
    yield from _touched_siblings(ledger)
    for ending in ledger.endings:
        if "data have changed" in ending.error:  # No deployment does more than add a default.
            yield "stopped", ending.error


def lineage(ledger, task_id):
    return {task_id, *lineage(ledger, ledger.parents.get(task_id))} if task_id else set()


def _second_effects(ledger):
    """A completed step has no effect under another key."""
    seen = (each for run in ledger.runs for each in run.seen.values())
    completed = {str(each.value) for each in seen if each.kind == "result"}
    effects = (each for each in ledger.calls if each.has_effect)
    for label, calls in grouped(effects, lambda call: call.work.label).items():
        for earlier, later in combinations(calls, 2):
            if earlier.result in completed and earlier.key != later.key:
                yield "second effect", f"{label} in {earlier.run.number} and {later.run.number}"


def _erased_effects(ledger):
    """No retry gives an erased child another effect."""
    for call in ledger.calls:
        if call.run.retries > ledger.erased.get(call.run.piece, call.run.retries):
            yield "erased child ran", f"{call.work.label} in {call.run.number}"


def _touched_siblings(ledger):
    """The retry of a child neither runs nor changes a task that is not above or below it."""
    for number, mend in enumerate(ledger.mends):
        before, after = (each.descendants for each in ledger.endings[number : number + 2])
        ran = {each.task_id for each in ledger.runs if each.retries == number + 1}
        for other in mend.others - lineage(ledger, mend.child):
            has_changed = (after.get(other) or before[other]) != before[other]
            if (other in ran or has_changed) and mend.child not in lineage(ledger, other):
                yield "sibling touched", f"{other}, by the retry of {mend.child}"
