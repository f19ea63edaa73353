"""A trial: one run of a crash test, with at most one fault. It counts the visits to each place.

`points.py` explains places and points. This module knows nothing of pytest. While a trial is
entered, it watches the workers of `MemoryCluster`.
"""

from __future__ import annotations

import gc
import logging
import sys
import threading
import warnings
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from functools import partial
from importlib.machinery import SourceFileLoader
from typing import Any, ClassVar, NamedTuple, Self

from quorate.client.errors import TaskFailed
from quorate.client.read_only import checking
from quorate.testing.crashes import runs
from quorate.testing.crashes.files import Files
from quorate.testing.crashes.libraries import WATCHERS
from quorate.testing.crashes.points import Fault, Line, Point, Untried
from quorate.testing.crashes.sources import Sources
from quorate.testing.crashes.statements import Observer, Statements
from quorate.testing.crashes.variables import Variables
from quorate.testing.node import Node
from quorate.worker.context import Context, GiveUp
from quorate.worker.handler import Handler
from quorate.worker.middleware import RunMiddleware, middleware
from quorate.worker.steps.errors import StepFailed


class Scope(NamedTuple):
    """What the trials of one test have in common."""

    sources: Sources
    cancels: bool = False
    lost_answers: bool = False
    skip_cleanup: bool = True


class Trial:
    """Injects the fault of *point*, if there is one, and if the handlers come to it."""

    current: ClassVar[Trial | None] = None

    def __init__(self, scope: Scope, point: Point | None = None) -> None:
        self.sources, self.cancels, self.lost_answers, self.skip_cleanup = scope
        self.visits: Counter[str] = Counter()
        self.fault: Fault | None = None  # Set once the fault has been injected.
        self.runs: dict[str, runs.WatchedRun] = {}  # The newest run of each task.
        self.dead: runs.WatchedRun | None = None  # The run that has crashed, until the trial ends.
        self.has_crashed = False
        self.untried: set[tuple[Untried, Line]] = set()  # Where a real kill may differ.
        self.files = Files(self)
        self.variables = Variables(self.sources)
        self.skipped: set[Line] = set()  # The cleanup that the crash has kept from running.
        self.dead_letter: Exception | None = None  # A task's error that the test has not seen.
        self.losing: object = None  # The step or the child whose results are dropped.
        self.compensating: set[str] = set()  # The ids of the workflows that undo their steps.
        self.point = point
        self._lock = threading.RLock()
        self._waits: set[tuple[str, str]] = set()  # The task id and name of each step seen.
        self._unwatched = dict(WATCHERS)
        observer = Observer(partial(runs.on_line, self), partial(runs.on_use, self))
        self._statements = Statements(observer, self.sources.test_file)

    def __enter__(self) -> Self:
        self._stack = ExitStack()
        self.sources.find_all_functions()
        gc.freeze()  # The collection after a crash would take seconds in a large test process.
        self._stack.callback(gc.unfreeze)
        self._stack.callback(self.sources.find_new_functions)
        if self.point is not None:
            self._stack.enter_context(_dropping_leftovers())
        self._stack.enter_context(checking(partial(runs.check_call, self)))
        self.files.watch(self._stack)
        self._stack.callback(self._statements.restore)
        self._stack.callback(self._forget_runs)
        self._stack.callback(setattr, Trial, "current", Trial.current)
        Trial.current = self
        return self

    def __exit__(self, *_raised: object) -> None:
        self._stack.close()

    def watch(self, handlers: Iterable[Handler[..., Any]], node: Node) -> RunMiddleware:
        """Observe the code that *handlers* can reach, and return their worker's middleware."""
        self.sources.add_handlers(handler.function for handler in handlers)
        self._observe()
        # A run may import a module. That has no points, because only the first trial does it.
        self._pause_in(SourceFileLoader, "exec_module", then=self._observe)
        self._pause_in(logging.Handler, "handle")  # The worker logs too, and cannot unwind there.

        @middleware
        def crash_test(context: Context) -> Iterator[None]:
            yield from runs.watch(self, node, context)

        return crash_test

    def watching(self, task_type: str, step: str | None) -> AbstractContextManager[None]:
        """Enclose a call of a handler or a step. Only a trial without a fault reads variables."""
        return self.variables.watching(task_type, step) if self.point is None else nullcontext()

    def is_at(self, place: str) -> bool:
        """Count a visit to *place*, and return whether the fault is due."""
        with self._lock:
            self.visits[place] += 1
            return self.point == (place, self.visits[place])

    def is_new(self, task_id: str, step: str) -> bool:
        """Record that a run has come to this step, and return whether it is the first to do so."""
        with self._lock:
            is_new = (task_id, step) not in self._waits
            self._waits.add((task_id, step))
        return is_new

    def has_caused(self, error: BaseException | None) -> bool:
        """Whether a workflow is right to fail with *error*, because a step's result was dropped."""
        if isinstance(error, BaseExceptionGroup):
            return all(map(self.has_caused, error.exceptions))
        if isinstance(error, StepFailed | TaskFailed | GiveUp):
            return self.losing is not None
        return error is not None and self.has_caused(error.__cause__)

    def _forget_runs(self) -> None:
        self.runs.clear()
        self.dead = None

    def _observe(self) -> None:
        """Instrument the functions, and watch the database libraries, that are new so far."""
        with self._lock:
            self.sources.find_new_functions()
            for path, functions in self.sources.functions():
                self._statements.observe(path, functions)
            for name in [name for name in self._unwatched if name in sys.modules]:
                start_watching = self._unwatched.pop(name)
                start_watching(self, self._stack, sys.modules[name])

    def _pause_in(self, owner: type, name: str, then: Callable[[], None] | None = None) -> None:
        """Patch a method so that code inside it has no points, and *then* runs after it."""
        original = getattr(owner, name)

        def method(*args: Any, **kwargs: Any) -> Any:
            with runs.setting(runs.is_paused, True):
                result = original(*args, **kwargs)
            if then is not None and not runs.is_paused.get():
                then()
            return result

        setattr(owner, name, method)
        self._stack.callback(setattr, owner, name, original)


@contextmanager
def _dropping_leftovers() -> Iterator[None]:
    """Silently free the unstarted coroutines and the open files of a dead run, as a kill does.

    In `gather(a(), b())`, the worker may die after it has made `a()`. Python would warn of that
    when it collects the coroutine, which may be in another test.
    """
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "coroutine '.*' was never awaited", RuntimeWarning)
        warnings.filterwarnings("ignore", category=ResourceWarning)
        try:
            yield
        finally:
            gc.collect()
