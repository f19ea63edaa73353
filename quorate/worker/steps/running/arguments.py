"""Gives a step's function copies of its plain data, so that no change reaches the handler.

A replay skips the function, so it would lack such a change. This module only warns.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Set
from functools import partial
from types import FunctionType
from typing import Any

from quorate.base.values.step_values import COPIES_BYTES_MAX, base_of
from quorate.conversion.copies import SCALARS
from quorate.runtime import once
from quorate.worker.context import found_mistake
from quorate.worker.steps.kinds import Call, Single
from quorate.worker.steps.plain_data import Copier, differs
from quorate.worker.steps.running.binding import Binding, RunningCode

_OF_UNSTORED = (
    "gets a row of {} that is not stored yet, so a replay would have another one without its key:"
    " create the row in the step's function, and return its primary key"
)
_OF_TOO_MUCH = (
    f"and the steps beside it would get more than {COPIES_BYTES_MAX >> 20} MiB of copies, because"
    " each gets a copy of its data: pass each step only its own item, and not the whole collection"
)
_OF_LOST_CHANGE = (
    "the step {!r} of {} has changed its copy of a {}, and returned None. The handler will not see"
    " that change: return the new value, and assign it"
)

log = logging.getLogger("quorate.worker.steps.arguments")
_logged: set[tuple[str, str]] = set()


def bind(step: Single) -> Binding | None:
    """Bind the call of a new function, before it is matched. None if there is nothing to copy."""
    work, args, kwargs = step.call
    workflow, rules = step.workflow, step.workflow.replay.rules
    is_global = type(work) is FunctionType and not work.__closure__ and "<" not in work.__qualname__
    if is_global and SCALARS.issuperset(map(type, (*args, *kwargs.values()))):
        step.given = (None, args, kwargs) if rules.follows_record else None
        return None
    running = RunningCode(None if workflow.engine is None else workflow.engine.branches.root)
    # An object that names its step must be copied, or a change would make the step run again.
    shares = rules.shares_objects and not workflow.replay.matching.is_by_inputs
    binding = Binding(
        step.call, running, shares_assigned=not rules.copies_inputs, shares_objects=shares
    )
    step.call = binding.call
    if rules.follows_record:
        values = binding.values
        named = {f"{name}#{at}": value for at, (name, value) in enumerate(values) if name}
        step.given = None, tuple(value for name, value in values if not name), named
    return binding if rules.copies_inputs else None


def copy(step: Single, binding: Binding) -> None:
    """Copy the values of a function that is matched, unless it has ended.

    Raises:
        GiveUp: a replay could differ from this run, or the copies take too much memory.
    """
    workflow, replay = step.workflow, step.workflow.replay
    saved = None if replay.phases.steps == "loading" else replay.saved.get(step.name)
    if saved is not None and saved.position is not None:
        return
    mistake = binding.mistake
    if not (mistake or SCALARS.issuperset(type(value) for _name, value in binding.values)):
        copier = Copier(resources := step.resource_ids(), replay.rules)
        first = binding.replaced(copier.copy)
        if copier.unstored is not None:
            mistake = _OF_UNSTORED.format(copier.unstored.__name__)
        elif copier.size:
            with workflow.lock:
                # The first step may have any size, because there is no better way to pass data.
                is_too_much = replay.copied_bytes > COPIES_BYTES_MAX
                step.copies = Copies(step, first, resources, copier.size)
            mistake = _OF_TOO_MUCH if is_too_much else None
    if mistake is not None:
        raise found_mistake(f"the step {base_of(step.name)!r} {mistake}")


class Copies:
    """The values with which a step was made. Each attempt gets a copy of these."""

    def __init__(self, step: Single, first: Binding, resources: Set[int], size: int) -> None:
        self._replay, self._resources, self._size = step.workflow.replay, resources, size
        self._first: Binding | None = first
        self._given: list[tuple[str, Any]] = []  # The values of the latest attempt.
        self._replay.copied_bytes += size

    def for_attempt(self) -> Call:
        """The call of the next attempt. A thread of a race's loser may come too late for one."""
        if (first := self._first) is None:
            raise asyncio.CancelledError
        attempt = first.replaced(Copier(self._resources, self._replay.rules).copy)
        self._given = attempt.values
        return attempt.call

    def warn_if_changed(self, step: Single) -> None:
        """Warn if the function, which has returned None, has changed its copies."""
        work, first = step.call[0], self._first
        work = work.func if type(work) is partial else work
        task_type = step.workflow.context.type
        key = task_type, str(getattr(work, "__qualname__", type(work).__name__))
        warns_task = self._replay.rules.warns_of_copies and step.workflow.engine is not None
        if first is None or (key in _logged and not warns_task):
            return
        pairs = zip(first.values, self._given, strict=False)
        changed = (type(before) for (_, before), (_, now) in pairs if differs(now, before))
        if (kind := next(changed, None)) is None:
            return
        text = _OF_LOST_CHANGE.format(base_of(step.name), task_type or "a workflow", kind.__name__)
        if warns_task:
            with step.workflow.lock:
                self._replay.backlog.warn(text)  # It is logged when it is sent with the result.
        elif once.mark(_logged, key):
            log.warning("%s", text)

    def release(self) -> None:
        """Free the values, because no further attempt follows."""
        self._replay.copied_bytes -= self._size
        self._first, self._given, self._size = None, [], 0
