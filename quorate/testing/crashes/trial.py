"""One run of a crash test. It counts the visits to each place, and has at most one fault.

It knows nothing of pytest. While a trial is entered, it watches the workers of `MemoryCluster`.
"""

from __future__ import annotations

import gc
import threading
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Any, ClassVar, NamedTuple, Self

from quorate.client.errors import TaskFailed
from quorate.client.read_only import checking
from quorate.testing.crashes import runs
from quorate.testing.crashes.node import Node
from quorate.testing.crashes.points import Fault, Line, Point
from quorate.testing.crashes.statements import Observer, Statements
from quorate.worker.context import Context, GiveUp
from quorate.worker.handler import Handler
from quorate.worker.loading.modules import load_modules
from quorate.worker.middleware import RunMiddleware, middleware
from quorate.worker.steps.errors import StepFailed


class Scope(NamedTuple):
    """What the trials of one test have in common. The names of lines are relative to *root*."""

    test_file: Path
    root: Path
    modules: Sequence[ModuleType | str] = ()
    cancels: bool = False
    lost_answers: bool = False


class Trial:
    """Injects the fault of *point*, if there is one, and if the handlers come to it."""

    current: ClassVar[Trial | None] = None

    def __init__(self, scope: Scope, point: Point | None = None) -> None:
        self.cancels, self.lost_answers = scope.cancels, scope.lost_answers
        self.visits: Counter[str] = Counter()
        self.fault: Fault | None = None  # What has happened at the point.
        self.runs: dict[str, runs.Run] = {}  # The newest of each task.
        self.dead: runs.Run | None = None
        self.dead_letter: Exception | None = None  # The error of one that the test has not seen.
        self.losing: object = None  # The step or the child whose answers are lost.
        self.compensating: set[str] = set()  # The ids of the workflows that undo their steps.
        self._scope = scope
        self._point = point
        self._lock = threading.Lock()
        self._waits: set[tuple[str, str]] = set()
        self._shown: dict[str, str] = {}
        self._statements = Statements(Observer(partial(runs.on_line, self)), str(scope.test_file))

    def __enter__(self) -> Self:
        self._stack = ExitStack()
        gc.freeze()  # The collection after a crash would take seconds in a large test process.
        self._stack.callback(gc.unfreeze)
        self._stack.enter_context(checking(partial(runs.check_call, self)))
        self._stack.callback(self._statements.restore)
        self._stack.callback(self.runs.clear)
        self._stack.callback(setattr, Trial, "current", Trial.current)
        Trial.current = self
        return self

    def __exit__(self, *_raised: object) -> None:
        self._stack.close()

    def watch(self, handlers: Iterable[Handler[..., Any]], node: Node) -> RunMiddleware:
        """Observe the code of *handlers*, and return the middleware that their worker needs."""
        self._statements.observe([each.function for each in handlers], self._modules())

        @middleware
        def crash_test(context: Context) -> Iterator[None]:
            yield from runs.watch(self, node, context)

        return crash_test

    def is_at(self, place: str) -> bool:
        """Count a visit to *place*, and return whether the fault is due."""
        with self._lock:
            self.visits[place] += 1
            return self._point == (place, self.visits[place])

    def is_new(self, task_id: str, step: str) -> bool:
        """Whether no run has come to this step before."""
        with self._lock:
            is_new = (task_id, step) not in self._waits
            self._waits.add((task_id, step))
        return is_new

    def has_caused(self, error: BaseException | None) -> bool:
        """Whether a workflow is right to fail with *error*, because a step's answers were lost."""
        if isinstance(error, BaseExceptionGroup):
            return all(map(self.has_caused, error.exceptions))
        if isinstance(error, StepFailed | TaskFailed | GiveUp):
            return self.losing is not None
        return error is not None and self.has_caused(error.__cause__)

    def line(self, path: str, number: int) -> Line:
        """Return a line with the name that it has in points."""
        if path not in self._shown:
            file, root = Path(path), self._scope.root
            # Another folder may be temporary, and so have a new name in each trial.
            short = file.relative_to(root) if file.is_relative_to(root) else Path(file.name)
            self._shown[path] = short.as_posix()
        return Line(path, self._shown[path], number)

    def _modules(self) -> Iterator[ModuleType]:
        for each in self._scope.modules:
            yield from load_modules(each).values() if isinstance(each, str) else (each,)
