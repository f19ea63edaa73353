"""Conditions that an adapter puts on all waits in a block: deadlines, and guards of new steps.

A workflow without an adapter never runs this code.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import count
from typing import TYPE_CHECKING, Any, TypeAlias

from quorate.protocol.wire import timestamps
from quorate.worker.retry import SECONDS_MAX
from quorate.worker.steps.core.replay import Replay
from quorate.worker.steps.kinds import All, First, Note, Part, Patch, Single

if TYPE_CHECKING:
    from quorate.worker.steps.workflow import Workflow

TIMEOUT_PREFIX = "timeout:"

# Returns a step's name and what is wrong with it, for as long as no step may start.
Objection: TypeAlias = Callable[[], tuple[str, str] | None]
Condition: TypeAlias = "Deadline | Callable[[str], Objection | None]"

_conditions: ContextVar[tuple[tuple[Workflow, Condition], ...]] = ContextVar(
    "quorate.conditions", default=()
)


@contextmanager
def applied(workflow: Workflow, condition: Condition) -> Iterator[None]:
    """Apply *condition* to the block, and to the asyncio tasks that it creates."""
    workflow.wait = _wait  # It stays for the rest of the run, and passes on unconditional waits.
    outer = _conditions.get()
    _conditions.set((*outer, (workflow, condition)))
    try:
        yield
    finally:
        _conditions.set(outer)


def are_applied(workflow: Workflow) -> bool:
    """Whether the caller is inside a block of `applied`."""
    return any(owner is workflow for owner, _condition in _conditions.get())


class Deadline:
    """A sleep that races against many steps. It starts with the first of them that is open."""

    is_running = False

    def __init__(
        self, workflow: Workflow, name: str, earlier: list[str], error: Callable[[], Exception]
    ) -> None:
        """*earlier* has the sleeps that were saved for this block. A cancelled one is replaced."""
        self.error = error
        self._workflow = workflow
        saved = workflow.replay.saved
        names = (f"{name}#{number}" for number in count(1))
        free = next(key for key in names if key not in saved or saved[key].status != "cancelled")
        self.sleep = Single(workflow, free, "sleep")
        with workflow.lock:
            for earlier_name in earlier:  # Count them as made, so that no replay misses them.
                workflow.replay.matching.add(Note(earlier_name, "sleep"))

    @contextmanager
    def running(self, seconds: float) -> Iterator[None]:
        """Cancel the sleep after the block, unless the run is only suspended."""
        workflow, sleep = self._workflow, self.sleep
        sleep.request = {"sleep": min(max(seconds, 0), SECONDS_MAX)}
        sleep.compensates = workflow.compensation_for(sleep)
        self.is_running = True
        with workflow.lock:
            workflow.replay.matching.add(sleep)
        try:
            yield
        finally:
            self.is_running = False
            with workflow.lock:
                if workflow.replay.phases.lease != "ended":
                    workflow.replay.cancel(sleep)

    def end(self) -> float | None:
        """When the sleep ends as a Unix time, if it is saved."""
        saved = self._workflow.replay.saved.get(self.sleep.name)
        moment = timestamps.as_datetime(None if saved is None else saved.until)
        return None if moment is None else moment.timestamp()

    def limits(self, step: Part) -> bool:
        """Whether it applies to *step*. A cleanup inside the block finishes."""
        return self.is_running and (bool(self.sleep.compensates) or not step.is_protected)


class _Lasting(All):
    """The sleep of a deadline, which goes on after a lost race."""

    container = list

    def lose(self, _replay: Replay) -> None:
        pass

    def mark(self, _compensates: str) -> None:
        pass


class _Limited(First):
    """A step and its deadlines. It has the step's name, from which timers get theirs."""

    def final_name(self) -> str:
        self.name = self._members[0].final_name()
        return self.name

    def _is_protected(self) -> bool:
        return self._members[0].is_protected


def _wait(step: Part) -> Generator[Any, None, Any]:
    """Await *step* under the guards and the deadlines that apply to the caller."""
    workflow, replay = step.workflow, step.workflow.replay
    conditions = [condition for owner, condition in _conditions.get() if owner is workflow]
    if not conditions or step.is_settled or isinstance(step, Patch):
        return (yield from workflow.shell.wait(step))
    deadlines = [item for item in conditions if isinstance(item, Deadline) and item.limits(step)]
    guards = [item for item in conditions if not isinstance(item, Deadline)]
    new = [single.name for single in step.singles() if single.name not in replay.saved]
    with workflow.lock:
        objections = [result for name in new for guard in guards if (result := guard(name))]
        replay.matching.objections += objections
    try:
        return (yield from _race(step, deadlines) if deadlines else workflow.shell.wait(step))
    finally:
        with workflow.lock:
            for objection in objections:
                replay.matching.objections.remove(objection)


def _race(step: Part, deadlines: list[Deadline]) -> Generator[Any, None, Any]:
    """Await *step*, but raise the error of the first of the *deadlines* that ends before it."""
    workflow, replay = step.workflow, step.workflow.replay
    by_rival = {_Lasting(workflow, [deadline.sleep]): deadline for deadline in deadlines}
    race = _Limited(workflow, [step, *by_rival])
    replay.unawaited.pop(step, None)
    replay.unawaited[race] = None
    try:
        winner = yield from workflow.shell.wait(race)
    finally:
        # 1. A deadline ends while two branches wait for their children.
        # 2. The first branch raises, so the library cancels the second before its race is decided.
        # 3. Its child must stop too.
        with workflow.lock:
            has_passed = any(limit.is_running and limit.sleep.is_settled for limit in deadlines)
            if has_passed and not race.is_settled and replay.phases.lease != "ended":
                step.lose(replay)
    if winner is not step:
        raise by_rival[winner].error()
    if step.error is not None:
        raise step.error
    return step.value
