"""The ways in which a branch waits: an asyncio task on a future, and a thread on a queue."""

from __future__ import annotations

import asyncio
import contextvars
import queue
from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial
from typing import Any

from quorate.worker.steps.interpreter import compensation
from quorate.worker.steps.kinds import Part, Wait
from quorate.worker.steps.matching.branches import Owner
from quorate.worker.steps.running.functions import FunctionRun, call_on


class Waiter(Wait, ABC):
    """The caller's wait. Functions get its context variables, and async ones run on *loop*."""

    def __init__(self, step: Part, owner: Owner, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(step)
        self.owner = owner
        self.loop = loop
        self.variables = contextvars.copy_context()

    @abstractmethod
    def wake(self) -> None:
        """End the wait, from any thread."""

    def start(self, function: FunctionRun) -> None:
        """Start a function of this wait."""
        function.start()


class TaskWaiter(Waiter):
    """The wait of an asyncio task."""

    def __init__(self, step: Part, owner: Owner, woken: asyncio.Future[None] | None = None) -> None:
        super().__init__(step, owner, asyncio.get_running_loop())
        self.woken = self.loop.create_future() if woken is None else woken

    def wake(self) -> None:
        call_on(self.loop, self._wake)

    def _wake(self) -> None:
        if not self.woken.done():
            self.woken.set_result(None)


class DeferredCancelFuture(asyncio.Future[None]):
    """A future whose `cancel` only requests the cancellation, as the future of `gather` does."""

    on_cancel: Callable[[], None] | None = None
    message: Any = None

    def cancel(self, msg: Any = None) -> bool:
        if self.on_cancel is None:
            return super().cancel(msg)
        self.message = msg
        self.on_cancel()
        return True


class OrderedWaiter(TaskWaiter):
    """The wait of an asyncio task whose cancellation takes effect when *on_cancel* decides so."""

    woken: DeferredCancelFuture

    def __init__(
        self,
        step: Part,
        owner: Owner,
        scope: compensation.Scope,
        on_cancel: Callable[[OrderedWaiter], None],
    ) -> None:
        super().__init__(step, owner, DeferredCancelFuture())
        self.scope = scope
        self.woken.on_cancel = partial(on_cancel, self)

    def cancel(self) -> None:
        """Raise `CancelledError` in the asyncio task."""
        self.woken.on_cancel = None
        self.woken.cancel(self.woken.message)

    def _wake(self) -> None:
        self.woken.on_cancel = None
        super()._wake()


class ThreadWaiter(Waiter):
    """The wait of a thread. A single function runs on it, with its database connections."""

    def __init__(self, step: Part, owner: Owner, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(step, owner, loop)
        self._inbox: queue.SimpleQueue[FunctionRun | None] = queue.SimpleQueue()

    def wake(self) -> None:
        self._inbox.put(None)

    def start(self, function: FunctionRun) -> None:
        if function.step is self.step and not function.is_async:
            self._inbox.put(function)
        else:
            function.start()

    def block(self) -> None:
        """Wait until `wake`."""
        for function in iter(self._inbox.get, None):
            function.run()
