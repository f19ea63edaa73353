"""Closes the async generators that a handler abandons, one at a time and before further steps.

Python closes a plain generator at once. For an async one, asyncio starts a task some time later,
which the end of the run would overtake. Here, that task is a branch that the others wait for.
"""

from __future__ import annotations

import asyncio
import contextvars
import weakref
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from types import AsyncGeneratorType
from typing import Any, NamedTuple

from quorate.node.worker.steps.kinds import Wait, next_rank

Task = asyncio.Task[Any]
AsyncGenerator = AsyncGeneratorType[Any, Any]


class _Closer(NamedTuple):
    """An asyncio task that closes the generators of one branch."""

    task: Task
    queue: deque[AsyncGenerator]
    since: int  # It holds the waits that are newer than this.


class Generators:
    """The async generators of one run. *creators* has the creator of each of its asyncio tasks."""

    def __init__(self, creators: Mapping[Task, Task | None]) -> None:
        self.begun: dict[int, tuple[weakref.ref[AsyncGenerator], Task | None]] = {}  # By their ids.
        self.collected: list[AsyncGenerator] = []  # Freed at a moment that a replay would not have.
        self.closers: dict[Task | None, _Closer] = {}  # By the branch that has left them.
        self.warnings: list[str] = []  # The run takes them from here.
        self._creators = creators

    def close(self, generator: AsyncGenerator, variables: contextvars.Context) -> None:
        """Close a generator that the calling branch has abandoned."""
        branch = asyncio.current_task()
        closer = self.closers.get(branch)
        if closer is None or closer.task.done():
            queue: deque[AsyncGenerator] = deque()
            task = asyncio.get_running_loop().create_task(self._close_all(queue), context=variables)
            closer = self.closers[branch] = _Closer(task, queue, next_rank())
        closer.queue.append(generator)

    def close_left(self, context: object, variables: contextvars.Context) -> bool:
        """Close those that ended branches have left, if any. A traceback may keep them alive.

        A generator without the run's *context* has no steps, and other runs may share it.
        """
        left, self.collected = self.collected, []
        for key, (reference, task) in reversed(list(self.begun.items())):
            if task not in self._creators:
                del self.begun[key]
                if (each := reference()) is not None and _has_context(each, context):
                    left.append(each)
        for each in left:
            self.close(each, variables.copy())
        return bool(left)

    def held(self, waits: Iterable[tuple[Wait, Task]]) -> set[Wait]:
        """Those of the *waits*, each with its asyncio task, that must wait for a generator's steps.

        A generator that waits for anything else holds nobody, because it may need another branch.
        """
        self.closers = {key: each for key, each in self.closers.items() if not each.task.done()}
        lineages = {wait: set(self._lineage(task)) for wait, task in waits}
        waiting = set().union(*lineages.values())
        first: _Closer | None = None
        for closer in sorted(self.closers.values(), key=lambda each: each.since):
            is_nested = first is None or first.task in self._lineage(closer.task)
            if closer.task in waiting and is_nested:
                first = closer
        if first is None:
            return set()
        others = (wait for wait, lineage in lineages.items() if first.task not in lineage)
        return {wait for wait in others if wait.rank[1] > first.since}

    def _lineage(self, task: Task | None) -> Iterator[Task]:
        while task is not None:
            yield task
            task = self._creators.get(task)

    async def _close_all(self, queue: deque[AsyncGenerator]) -> None:
        while queue:
            generator = queue.popleft()
            try:
                await generator.aclose()
            except Exception as error:  # noqa: BLE001 - Python ignores it for a plain generator too.
                self.warnings.append(
                    f"the abandoned generator {generator.__name__}() raised {type(error).__name__}"
                    " while it was closed: use contextlib.aclosing, so that the handler sees that"
                )


def _has_context(generator: AsyncGenerator, context: object) -> bool:
    if generator.ag_frame is None or generator.ag_running:
        return False
    values = list(generator.ag_frame.f_locals.values())
    own = generator.ag_frame.f_locals.get("self")
    return any(each is context for each in (*values, *getattr(own, "__dict__", {}).values()))
