"""Chooses what a run ends with: the handler's own outcome, a restart, or an error.

Only `Engine` ends the run. In each function, the first reason that applies wins.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from quorate.worker.context import GiveUp
from quorate.worker.outcomes import Suspended
from quorate.worker.steps.patches import OtherPath

if TYPE_CHECKING:
    from quorate.worker.steps.running.engine import Engine


def of_handler(engine: Engine, error: BaseException | None) -> Suspended | BaseException | None:
    """The ending of a run that has outlasted its handler. None lets the handler's result stand."""
    replay = engine.replay
    if replay.restart is not None:
        return of_restart(engine)
    if mixed := replay.matching.mix_up():
        return mixed
    other = replay.answers.conflict()
    is_final = replay.has_shown_failure and replay.rules.keeps_one_path
    if other is not None and (is_final or isinstance(other, OtherPath)):
        return other  # The wrong path may have caused *error*, or skipped a compensation.
    if replay.phases.cancellation == "cancelled":
        return _after_cancel(engine, error)
    if error is not None:
        return error
    if engine.cancelled.was_noticed:
        return asyncio.CancelledError()
    for step in engine.forgotten:
        if step in replay.unawaited and step.name not in replay.saved:
            return GiveUp(
                f"the handler returned without waiting for step {step.name!r}, which never"
                " started: await it, or call its result() in a plain handler"
            )
    return conflict(engine)


def of_restart(engine: Engine) -> Suspended | GiveUp:
    """The ending of a run whose handler has asked to restart."""
    fields = {**(engine.replay.restart or {}), "read": dict(engine.replay.read)}
    return conflict(engine) or Suspended("restart", fields)


def of_failed_attempt(engine: Engine) -> BaseException | None:
    """The exception of a function that waits for its next attempt. Middleware must see it."""
    replay = engine.replay
    if (failed := engine.attempts.take_failure()) is None:
        return None
    cursor = None if replay.has_work_left else replay.journal.cursor
    engine.link.tell("blame", {"step": failed[0].name, "cursor": cursor})
    replay.fail(failed[1])
    return failed[1]


def conflict(engine: Engine) -> GiveUp | None:
    """Why the run must not end well. In a test of replays, it must come to each saved step."""
    matching, is_running = engine.replay.matching, engine.phases.handler == "running"
    is_strict = engine.shared.replays and not (matching.mode == "inputs" and is_running)
    return matching.conflict() or (matching.missed_step() if is_strict else None)


def _after_cancel(engine: Engine, error: BaseException | None) -> BaseException | None:
    if isinstance(error, asyncio.CancelledError):
        engine.cancelled.set()
    elif error is not None:
        return error
    return engine.replay.matching.conflict() or error
