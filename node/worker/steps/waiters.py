"""The two ways in which a branch waits: an asyncio task on a future, and a thread on a queue."""

from __future__ import annotations

import asyncio
import contextvars
import queue
from abc import ABC, abstractmethod

from quorate.node.worker.steps.branches import Owner
from quorate.node.worker.steps.functions import FunctionRun, call_on
from quorate.node.worker.steps.kinds import Part
from quorate.node.worker.steps.replay import Wait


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

    def __init__(self, step: Part, owner: Owner) -> None:
        super().__init__(step, owner, asyncio.get_running_loop())
        self.woken: asyncio.Future[None] = self.loop.create_future()

    def wake(self) -> None:
        call_on(self.loop, self._wake)

    def _wake(self) -> None:
        if not self.woken.done():
            self.woken.set_result(None)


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
