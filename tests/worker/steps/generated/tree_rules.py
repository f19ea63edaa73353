"""The judge's rules for the third promise: what a workflow starts belongs to it.

It imports nothing from Quorate. `judge.py` holds each child to the rules of a single workflow.
"""

from __future__ import annotations

from tests.worker.steps.generated.ledger import grouped


def violations(ledger):
    for calls in grouped(ledger.calls, lambda call: call.run.fresh_starts).values():
        yield from _overtaking(calls)
        yield from _lost_cancels(calls)
        yield from _both_paths(calls)


def differences(ledger, twin):
    """The effects depend neither on how a piece is called, nor on how a task is selected."""
    one, other = _effects(ledger), _effects(twin)
    if differing := {label for label, _ in one.items() ^ other.items()}:
        yield "unlike its twin", f"the effects of {sorted(differing)} differ"
    if (status := ledger.endings[-1].status) != twin.endings[-1].status:
        yield "unlike its twin", f"its twin has ended as {status}"


def left_open(runs, calls):
    """Each saga commits or compensates, and what plain asyncio would clean up is cleaned up.

    Only a handler that returns or restarts may leave branches behind that it has not awaited.
    """
    closed = {each.work.undoes for each in calls}.union(*(each.committed for each in runs))
    leaving = {each.life for each in runs if each.ending == "returned" or each.has_restarted}
    for call in calls:
        saga = call.work.opens
        is_left = not call.work.is_awaited and call.run.life in leaving
        if saga and call.has_effect and saga not in closed and not is_left:
            if saga.startswith("guard"):
                yield "not cleaned up", f"{saga} was acquired, and never released"
            else:
                yield "not compensated", f"{saga} has neither committed nor compensated"


def _effects(ledger):
    """How often another system, which drops repeated keys, has had each effect."""
    groups = grouped((each for each in ledger.calls if each.has_effect), lambda c: c.work.label)
    return {label: len({each.key for each in calls}) for label, calls in groups.items()}


def _is_ordinary(call):
    return not call.work.undoes and call.work.label.startswith(("do", "child"))


def _overtaking(calls):
    """Once a compensation has begun, no child or cleanup works for the block that it undoes."""
    begun = {}
    for call in calls:
        for saga in call.work.inside:
            undo = begun.get(saga)
            is_other = undo and (call.work.undoes or undo.run.task_id != call.run.task_id)
            if is_other and not call.run.is_cut_off and not undo.run.is_cut_off:
                yield "overtaken", f"{call.work.label} began after {undo.work.label}"
        if call.work.undoes:
            begun.setdefault(call.work.undoes, call)


def _lost_cancels(calls):
    """No program catches a cancel. So a run that must know of one starts no ordinary work.

    It must know if it has got the result of a call that began after the cancel.
    """
    later = {(each.run.retries, each.result) for each in calls if each.follows_cancel}
    for call in filter(_is_ordinary, calls):
        if not call.run.piece and any((call.run.retries, e) in later for e in call.known if e):
            yield "lost cancel", f"{call.work.label} began after the cancel"


def _both_paths(calls):
    """The effects are those of the old path of a patch, or those of the new one."""
    sides = grouped((each for each in calls if each.work.path), lambda call: call.work.path)
    for call in calls:
        for patch, side in {*call.behind, *filter(None, [call.work.path])}:
            others = sides.get((patch, "old" if side == "new" else "new"), ())
            if others := [e for e in others if not (_is_void(call, e) or _is_void(e, call))]:
                label = others[0].work.label
                yield "both paths", f"{label} ran, and {call.work.label} on the {side} path"


def _is_void(earlier, later):
    """A function that failed without an effect does not bind the user's retry to its path."""
    has_failed = earlier.ending is not None and not earlier.has_effect
    return has_failed and earlier.run.retries < later.run.retries
