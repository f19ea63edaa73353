"""Closes the async generators that a handler abandons, before their branches go on.

Python closes a plain generator at once. For an async one, asyncio starts a task some time later,
which the end of the run would overtake. Here, that task is a branch, for which its creator waits.
"""

from __future__ import annotations

import asyncio
import contextvars
import math
import weakref
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from types import AsyncGeneratorType
from typing import Any, NamedTuple

from quorate.worker.steps.interpreter import blocks
from quorate.worker.steps.kinds import Wait, next_rank

Task = asyncio.Task[Any]
AsyncGenerator = AsyncGeneratorType[Any, Any]


class _Closer(NamedTuple):
    """An asyncio task that closes the generators of one branch."""

    task: Task
    queue: deque[AsyncGenerator]
    around: tuple[Task, ...]  # That branch, its creator, and so on.
    since: int  # A number from `next_rank`. The closer holds back the waits with a higher one.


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
            closer = _Closer(task, queue, tuple(self._lineage(branch)), next_rank())
            self.closers[branch] = closer
        closer.queue.append(generator)

    def close_left(self, context: object, variables: contextvars.Context) -> bool:
        """Close the generators that ended branches have left. Returns whether there were any.

        A traceback may keep them alive. A generator without the run's *context* stays open: it has
        no steps, and other runs may share it.
        """
        left, self.collected = self.collected, []
        for key, (reference, task) in reversed(list(self.begun.items())):
            if task not in self._creators:  # The branch has ended, or is the handler's own.
                del self.begun[key]
                if (generator := reference()) is not None and _has_context(generator, context):
                    left.append(generator)
        for generator in left:
            self.close(generator, variables.copy())
        return bool(left)

    def may_clean_up(self, context: object) -> bool:
        """Whether a generator is being closed, or may make steps when it is closed."""
        alive = [reference() for reference, _task in list(self.begun.values())]
        if any(not closer.task.done() for closer in self.closers.values()):
            return True
        return any(
            gen.ag_frame and _has_context(gen, context) and blocks.is_guarded(gen.ag_frame)
            for gen in filter(None, (*alive, *self.collected))
        )

    def is_closed_by(self, branch: Any) -> bool:
        """Whether *branch* runs the code of a generator that is being closed."""
        lineage = set(self._lineage(branch))
        return any(closer.task in lineage for closer in self.closers.values())

    def held(self, waits: Iterable[tuple[Wait, Task]]) -> set[Wait]:
        """The *waits* (each with its asyncio task) that must wait for a generator's cleanup.

        These are the newer waits of its branch, and of the branches around and inside that one. A
        generator that waits for no step holds no waits, because it may depend on one of them.
        """
        self.closers = {key: item for key, item in self.closers.items() if not item.task.done()}
        # A lineage is an asyncio task, its creator, and so on. A busy closer waits for a step.
        lineages = {wait: list(self._lineage(task)) for wait, task in waits}
        waiting = set().union(*lineages.values())
        busy = {key: item for key, item in self.closers.items() if item.task in waiting}
        since: dict[Task, int] = {}  # For each task, the oldest busy closer in or below it.
        for closer in sorted(busy.values(), key=lambda item: -item.since):
            since |= dict.fromkeys(closer.around, closer.since)
        held = set()
        closers = {closer.task: closer for closer in busy.values()}
        for wait, lineage in lineages.items():
            # When the closers of its branch and of those around it began, except its own closer.
            outer = (busy[task] for task in lineage if task in busy)
            stamps = [item.since for item in outer if item.task not in lineage]
            if enclosing := next((closers[task] for task in lineage if task in closers), None):
                # 1. A branch leaves a generator, and then the code around it leaves another.
                # 2. Each has its own closer, so the outer cleanup could overtake the inner one.
                # 3. So the generator that was left first is closed first.
                if enclosing.around:
                    stamps.append(since[enclosing.around[0]])  # The branch that has left it.
                stamps = [stamp for stamp in stamps if stamp < enclosing.since]
            _name, number = wait.rank
            if number > min([*stamps, since.get(lineage[0], math.inf)]):
                held.add(wait)
        return held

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
    """Whether a suspended *generator* has *context* in a local variable or in one of `self`."""
    if generator.ag_frame is None or generator.ag_running:
        return False
    values = list(generator.ag_frame.f_locals.values())
    instance = generator.ag_frame.f_locals.get("self")
    return any(value is context for value in (*values, *getattr(instance, "__dict__", {}).values()))
