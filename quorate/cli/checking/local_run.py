"""One run of a saved task in this process, with the worker's own executor and replay.

Nothing of the run reaches the cluster: the steps that it saves stay in memory, and its output and
progress are dropped. No function of a step runs, unless the caller asks for that.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import math
import sys
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from quorate.base.values.step_values import StepKind
from quorate.cli.checking.saved_tasks import SavedTask
from quorate.client.read_only import refused_calls
from quorate.conversion.results import ResultType
from quorate.worker.context import Context, GiveUp
from quorate.worker.executor import HandlerRun
from quorate.worker.handler import Handler
from quorate.worker.loading.handlers import on_thread
from quorate.worker.middleware import RunMiddleware
from quorate.worker.outcomes import Outcome
from quorate.worker.processes.process_pool import Processes
from quorate.worker.resources import Resource
from quorate.worker.runs.garbage import keep_variables
from quorate.worker.session.actions import Object, OnReply
from quorate.worker.steps.core.journal import Journal
from quorate.worker.steps.core.replay import Replay
from quorate.worker.steps.interpreter import compensation
from quorate.worker.steps.kinds import Single, Wait
from quorate.worker.steps.patches import OtherPath
from quorate.worker.steps.running.link import WorkerSteps
from quorate.worker.steps.running.saving import Pending, Shared

_PATHS_MAX = 16  # As many refused starts as the cluster allows.


class Program(NamedTuple):
    """The code to try: handlers by task type, and the open resources and the middleware, if any."""

    handlers: Mapping[str, Handler[..., Any]]
    resources: Mapping[Resource[Any], Any] = {}
    middleware: Sequence[RunMiddleware] = ()


class Start(NamedTuple):
    """A step that the run has come to, and that a worker would start."""

    step: Single
    seen: int  # The position of the last outcome that the handler had received by then.


class LocalRun:
    """Runs a task once. The public attributes record the outcome."""

    def __init__(self, program: Program, saved: SavedTask, *, runs_functions: bool = False) -> None:
        """With *runs_functions*, the first function that raises ends the run."""
        self.outcome: Outcome | None = None  # None if the run took too long.
        self.error: BaseException | None = None  # What the run has raised.
        self.starts: list[Start] = []
        self.made: dict[str, Single] = {}  # The steps that the handler has made, by name.
        self.results: dict[str, ResultType] = {}  # The types to which saved results were converted.
        self.seen = 0  # The position of the last outcome that the handler has received.
        self.conflict: GiveUp | None = None  # Why the replay would not let the run go on.
        self.unreached: str | None = None  # The unreached compensation, if that is the conflict.
        self.missing_resources: list[str] = []
        self.refused_calls: list[str] = []
        self.runs_functions = runs_functions
        self.steps = _LocalSteps(saved.page)
        self._program = program
        self._saved = saved.without_last_failure_notes()
        self._ended = asyncio.Event()

    async def run(self, seconds_max: float = math.inf) -> None:
        """Run the handler. The caller must have made the process `read_only`."""
        for failed_starts in range(_PATHS_MAX):  # A worker would try both sides of a patch too.
            self.starts = []
            self.error = None
            self.steps = _LocalSteps(self._saved.page)
            self._ended.clear()
            await self._run({**self._saved.lease(), "failed_starts": failed_starts}, seconds_max)
            if not isinstance(self.error, OtherPath):
                return

    async def _run(self, lease: Object, seconds_max: float) -> None:
        shared = Shared(asyncio.get_running_loop(), new_replay=partial(_LocalReplay, self))
        variables = contextvars.copy_context()
        variables.run(refused_calls.set, self.refused_calls)
        # The caller may be in an `except` block. That must not turn steps into compensations.
        variables.run(compensation.of_program.set, sys.exception())
        run = HandlerRun(
            on_thread(self._program.handlers[lease["type"]]),
            lease,
            _NO_PROCESSES,
            self,
            (self._keep_error, *self._program.middleware),
            _Resources(self._program.resources, self.missing_resources),
            variables,
            steps=WorkerSteps(self.steps.call, shared),
        )
        run.start()
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None if seconds_max == math.inf else seconds_max):
                    await self._ended.wait()
        finally:
            if not self._ended.is_set():
                await run.abandon()
                self.outcome = None

    def on_progress(self, token: int, value: Any) -> None:
        """Drop the progress."""

    def on_outcome(self, token: int, outcome: Outcome) -> None:  # noqa: ARG002
        self.outcome = outcome
        self._ended.set()

    @contextlib.contextmanager
    def _keep_error(self, _context: Context) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            self.error = error
            keep_variables(error)  # For the debugger.
            raise


_NO_PROCESSES = Processes("local")  # It starts none, because all handlers run on threads.


class _Resources(dict[Resource[Any], Any]):
    """Notes which resources a handler has missed, because it may catch the error."""

    def __init__(self, values: Mapping[Resource[Any], Any], missing: list[str]) -> None:
        super().__init__(values)
        self._values = values  # It may open a resource at its first use.
        self._missing = missing

    def __missing__(self, resource: Resource[Any]) -> Any:
        try:
            return self.setdefault(resource, self._values[resource])
        except KeyError:
            self._missing.append(resource.name)
            raise


class _LocalReplay(Replay):
    """Notes the steps that a worker would start, and leaves them waiting."""

    ends_at_errors = True  # A compensation here would undo what the live task still relies on.

    def __init__(self, run: LocalRun, journal: Journal, lease: Object, *, is_loaded: bool) -> None:
        super().__init__(journal, lease, is_loaded=is_loaded)
        self._run = run
        self._seen_before: dict[Wait, int] = {}

    def result_of(self, name: str, returns: ResultType) -> Any:
        value = super().result_of(name, returns)
        self._run.results[name] = returns
        return value

    def begin(self, wait: Wait) -> None:
        super().begin(wait)
        self._seen_before[wait] = self.shown_position

    def release(self) -> None:
        """Copy what the replay has found into the `LocalRun`, before its state is released."""
        run = self._run
        run.made, run.seen = dict(self.matching.made_steps), self.shown_position
        run.conflict = self.matching.conflict()
        run.unreached = self.matching.unreached if type(run.conflict) is GiveUp else None
        super().release()

    def _start_step(self, step: Single, wait: Wait) -> None:
        saved, is_function = self.saved.get(step.name), step.kind == StepKind.FUNCTION
        if saved is None or (is_function and saved.position is None):
            step.is_started = True
            self._run.starts.append(Start(step, self._seen_before[wait]))
            if is_function and self._run.runs_functions:
                self.to_run.append((step, wait))


class _LocalSteps:
    """Answers a run's calls about its steps, in place of the cluster."""

    def __init__(self, page: Object | None) -> None:
        self.added: dict[str, Object] = {}  # What the run has saved, by the step's name.
        self.warnings: list[str] = []
        steps = [] if page is None else page["steps"]
        self._saved = {step["name"]: step for step in steps}
        # One counter numbers both when a step was added, and when it ended (its position).
        self._last = max((max(step["added"], step["position"] or 0) for step in steps), default=0)
        self._page = {"restarts": 0, **(page or {})}
        self._page.update({"status": "processing", "more": False, "after": "", "next": ""})

    def call(self, _name: str, body: Object, _extras: Object, on_reply: OnReply) -> Pending:
        loop = asyncio.get_running_loop()
        if body.get("wait"):
            return loop.create_future()  # Nobody else changes these steps.
        self.warnings += body.get("warnings", ())
        steps = [step for new in body.get("steps", ()) if (step := self._add(new))]
        return loop.call_soon(on_reply, 200, {**self._page, "steps": steps})

    def _add(self, new: Object) -> Object | None:
        """Save a step and return it; None if it has ended before, and so has a position."""
        name = new["name"]
        before = self.added.get(name) or self._saved.get(name) or {}
        if before.get("position") is not None:
            return None
        self._last += 1
        status = _status_of(new)
        self.added[name] = step = {
            "kind": "sleep" if "sleep" in new else "function",
            "added": self._last,
            **before,
            **new,
            "status": status,
            "position": None if status == "open" else self._last,
            "until": None,
        }
        return step


def _status_of(new: Object) -> str:
    if "cancel" in new:
        return "cancelled"
    if "attempt" in new or new.get("sleep"):
        return "open"
    return "failed" if "error" in new else "completed"
