"""Chooses what a run ends with: the handler's own outcome, a restart, or an error.

Only `Engine` ends the run. In each function, the first reason that applies wins.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from quorate.base.values.step_values import CANCEL
from quorate.worker.context import GiveUp, found_mistake
from quorate.worker.outcomes import Suspended
from quorate.worker.steps.errors import is_saved
from quorate.worker.steps.kinds import Part
from quorate.worker.steps.patches import OtherPath

if TYPE_CHECKING:
    from quorate.worker.steps.running.engine import Engine


def of_handler(engine: Engine, error: BaseException | None) -> Suspended | BaseException | None:
    """The ending of a run that has outlasted its handler. None lets the handler's result stand."""
    replay = engine.replay
    # 1. The handler restarts while a generator must still clean up, so the run goes on for that.
    # 2. The handler leaves with `CancelledError`, which it may catch or replace.
    # 3. The restart holds all the same, whatever the handler has returned or raised.
    if replay.restart is not None:
        return of_restart(engine)
    # 1. A replay makes the steps of a loop in another order, so they get each other's results.
    # 2. The handler ends without a new step, at which the conflict would have stopped it.
    # 3. Its result or its error may come from the wrong values, so neither counts.
    if mixed := replay.matching.mix_up():
        return mixed
    # 1. The run lacks a saved patch, or tries an answer for one, and leaves out a saved step.
    # 2. A wrong answer may cause *error*. After a failure, the step may be a compensation.
    # 3. In both cases, the task is left to the other answer or to other code.
    other = replay.patches.conflict()
    is_final = replay.has_shown_failure and replay.rules.keeps_one_path
    if other is not None and (is_final or isinstance(other, OtherPath)):
        return other
    if replay.matching.changed is not None:  # As for a mix-up, but another conflict may explain it.
        return replay.matching.conflict()
    if error is not None and _has_undone_all(engine, error):
        engine.cancelled.set()
        return asyncio.CancelledError()
    if replay.phases.cancellation == "cancelled":
        return _after_cancel(engine, error)
    # 1. The handler raises halfway, before it awaits a step or comes to a saved one.
    # 2. The checks below would report that step, and hide the error that is the cause.
    if error is not None:
        return error
    # 1. The task is cancelled, and no wait has raised that yet.
    # 2. The handler sees `context.is_cancelled`, and returns early.
    # 3. Its result may be partial, so it must not complete the task.
    if engine.cancelled.was_noticed:
        return asyncio.CancelledError()
    # 1. The handler makes a step, and returns without waiting for it.
    # 2. Only a wait starts a step, so the task would complete without that work.
    for step in engine.forgotten:
        if step in replay.unawaited and step.name not in replay.saved:
            return found_mistake(
                f"the handler returned without waiting for step {step.name!r}, which never"
                " started: await it, or call its result() in a plain handler"
            )
    # 1. An earlier run has saved further steps, for example on the other path of an `if`.
    # 2. This run passes those steps by, and returns without a new step that would be held back.
    # 3. So this is the last chance to keep the task from completing.
    return replay.matching.conflict(is_last=True)


def of_restart(engine: Engine) -> Suspended | GiveUp:
    """The ending of a run whose handler has asked to restart."""
    fields = {**(engine.replay.restart or {}), "read": dict(engine.replay.read)}
    # A restart discards the saved steps, and with them the proof of a conflict.
    return engine.replay.matching.conflict(is_last=True) or Suspended("restart", fields)


def of_failed_attempt(engine: Engine) -> BaseException | None:
    """The exception of a function that waits for its next attempt. Middleware must see it."""
    replay = engine.replay
    if (failed := engine.attempts.take_failure()) is None:
        return None
    step, error = failed
    cursor = None if replay.has_work_left else replay.journal.cursor
    engine.link.tell("blame", {"step": step.name, "cursor": cursor})
    replay.fail(error)
    return error


def suspension(engine: Engine, ending: Suspended) -> Suspended:
    """*ending* with what the cluster must know for the next run. This caches the journal."""
    replay, fields = engine.replay, dict(ending.fields)
    if replay.rules.is_versioned:
        fields |= {"replay": replay.rules.version, "seen": replay.shown_position}
    if replay.rules.reports_reads and replay.read:
        fields["read"] = dict(replay.read)
    if engine.shared.cache.keep(engine.context.task_id, replay.journal):
        fields["cursor"] = replay.journal.cursor
    return Suspended(ending.call, fields)


def warn_of_forgotten_compensations(engine: Engine) -> None:
    """Warn of each compensation that the handler has created, but not waited for."""
    for step in list(engine.replay.unawaited):
        if isinstance(step, Part) and step.is_protected:
            engine.replay.backlog.warn(
                f"the compensation {step.name!r} never started, because the handler did not"
                " wait for it: await it, or call its result() in a plain handler"
            )


def _has_undone_all(engine: Engine, error: BaseException) -> bool:
    """Whether a cancelled task has compensated for the failure *error*, so that nothing is left."""
    replay = engine.replay
    if not (replay.rules.ends_cancelled and CANCEL in replay.saved and is_saved(error)):
        return False
    last = replay.saved.get(replay.journal.newest or "")
    if last is None or not last.compensates or replay.unhandled or replay.matching.conflict():
        return False
    return not any(step.compensates and step.status == "failed" for step in replay.saved.values())


def _after_cancel(engine: Engine, error: BaseException | None) -> BaseException | None:
    # 1. The engine clears `cancelled` when the waits raise, so that the handler can compensate.
    # 2. The handler does so, and raises `CancelledError` again.
    # 3. Unless `cancelled` is set again, the worker takes that for a mistake of the handler.
    if isinstance(error, asyncio.CancelledError):
        engine.cancelled.set()
    elif error is not None:
        # 1. The compensation raises, perhaps before it has come to all its saved steps.
        # 2. The task must show that error, and not a clean cancel or the resulting conflict.
        return error
    # 1. An earlier run has begun to compensate, and this one has not come to those steps.
    # 2. That compensation may be half done, so the task must not end as if all were undone.
    return engine.replay.matching.conflict(is_last=error is None) or error
