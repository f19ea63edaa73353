"""`Step`: what a handler waits for. `kinds.py` has its subclasses."""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections.abc import Coroutine, Generator
from typing import TYPE_CHECKING, Any, Self, TypedDict, TypeVar, Unpack

from quorate.client.declarations import LimitUnits
from quorate.client.submissions import Backoff
from quorate.protocol.wire.timestamps import Duration

if TYPE_CHECKING:
    from quorate.worker.steps.workflow import Workflow

R_co = TypeVar("R_co", covariant=True)


class StepOptions(TypedDict, total=False):
    """What a function may have of its own. By default, it has the task's, but no limits."""

    max_attempts: int | None
    backoff: Backoff | None
    timeout: Duration | None
    limits: LimitUnits | None  # Each attempt takes their units. For a function, they must be rates.


class Step(Coroutine[Any, Any, R_co]):
    """A step of a workflow. It starts when it is first waited for, and ends once.

    Attributes:
        name: the full name, such as `reserve#1`.
    """

    __slots__ = ("name", "workflow")

    name: str
    workflow: Workflow

    @abstractmethod
    def result(self) -> R_co:
        """Wait for the step in a synchronous handler. An async handler awaits it instead.

        Raises:
            StepFailed: the step has failed or was cancelled.
            asyncio.CancelledError: the task is cancelled, or this run is over.
        """

    @abstractmethod
    def __await__(self) -> Generator[Any, None, R_co]:
        """Wait for the step in an async handler."""

    def using(self, **options: Unpack[StepOptions]) -> Self:
        """Give a local step or a child its own attempts, before you wait for it. Returns the step.

        Args:
            **options: `max_attempts`, `backoff`, `timeout` and `limits`, as for a task.

        Raises:
            TypeError, ValueError: an option is invalid, or the step has no attempts.
        """
        self.workflow.set_options(self, options)
        return self

    def __bool__(self) -> bool:
        # Otherwise `if context.signal("approved")` would go on without an approval.
        raise TypeError(f"{self!r} is not its result: await it, or call its result()")

    def __repr__(self) -> str:
        return f"<step {self.name}>"

    # `create_task` accepts only coroutines. Unlike those, a step may be given to several tasks.

    def send(self, value: None, /) -> Any:
        """Continue the wait of the current asyncio task."""
        return self._resume("send", value)

    def throw(self, *error: Any) -> Any:
        """Raise an exception in the wait of the current asyncio task."""
        self.workflow.replay.unawaited.pop(self, None)  # Its task may not have had a turn yet.
        return self._resume("throw", *error)

    def close(self) -> None:
        """Do nothing: the end of the run ends all waits."""

    def _resume(self, method: str, *arguments: Any) -> Any:
        """Drive the current task's own generator. One that ends raises, and so is not put back."""
        waits, task = self.workflow.waits_of_tasks, asyncio.current_task()
        waiting = waits.pop(task, None) or self.__await__()
        awaited = getattr(waiting, method)(*arguments)
        waits[task] = waiting
        return awaited
