"""Calls the function of a step, and describes its outcome for the cluster."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import inspect
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextvars import ContextVar
from functools import partial
from typing import Any, Protocol

from quorate.base.values.constants import LARGE_BYTES_MAX, PAYLOAD_BYTES_MAX
from quorate.conversion import step_results
from quorate.conversion.encryption.envelopes import is_envelope
from quorate.conversion.encryption.keys import has_keys
from quorate.worker.cancellation import Cancellation, StopReason
from quorate.worker.context import Context, found_mistake
from quorate.worker.kept_values import Marked, kept_encrypted, kept_result, kept_with_size
from quorate.worker.loading import flask_context
from quorate.worker.outcomes import Completed, UnreportableError, exited, failure
from quorate.worker.session.actions import Object
from quorate.worker.steps.core import saved_results
from quorate.worker.steps.core.replay import Replay
from quorate.worker.steps.kinds import Single

# The step whose function is calling, also on its thread and in a handler's process.
running_step: ContextVar[Single | None] = ContextVar("quorate.running_step", default=None)
running_function: ContextVar[Attempt | None] = ContextVar("quorate.function", default=None)
# An adapter may raise in this, if it cannot know whether a function has steps of its own.
on_nested_step: ContextVar[Callable[[], None]] = ContextVar("quorate.nested", default=lambda: None)
# The callbacks that get each `step_key` that is read: see `adapters.watching_key`.
on_step_key: ContextVar[tuple[Callable[[str], None], ...]] = ContextVar("quorate.key", default=())

Ended = Completed | BaseException
_NOTHING = contextlib.nullcontext()


class Around(Protocol):
    """Wraps each call of a function. Django passes its state on and closes connections in it."""

    def __call__(self, *, is_moved: bool) -> contextlib.AbstractContextManager[object]:
        """*is_moved* says that the function has a thread or an asyncio task of its own."""


class Attempt:
    """What one call of a function sees in the `Context`."""

    __slots__ = ("attempt", "cancelled", "context", "jobs", "max_attempts")

    def __init__(self, context: object) -> None:
        self.context = context
        self.attempt = self.max_attempts = 1
        self.cancelled = Cancellation()
        self.jobs: set[Future[Any]] = set()  # Its unfinished jobs in thread pools.


def _of_function(name: str) -> Any:
    """A property that reads *name* from the calling function's `Attempt`, or else from the slot."""
    slot = vars(Context)[name]

    def read(context: Context) -> Any:
        function = running_function.get()
        if function is None or function.context is not context:
            return slot.__get__(context)
        return getattr(function, name)

    return property(read, slot.__set__)


class StepContext(Context):
    """Shows each function its own `Attempt`.

    A context gets this class with its first step, so that other tasks keep plain, fast attributes.
    """

    __slots__ = ()

    attempt = _of_function("attempt")
    max_attempts = _of_function("max_attempts")
    cancelled = _of_function("cancelled")


class FunctionRun:
    """One call of a step's function. Its asynchronous part, if it has one, runs on *loop*."""

    thread: threading.Thread | None = None  # Only if it has one of its own.
    has_started = False  # Until then, it waits for the cluster to save that it begins.
    has_timed_out = has_returned = False
    is_cut_off = False  # By the timeout of its task. `has_timed_out` is about that of its step.
    timer: asyncio.TimerHandle | None = None
    job: Future[Any] | None = None  # What an async function has left in a pool at its timeout.

    def __init__(
        self,
        step: Single,
        variables: contextvars.Context,
        loop: asyncio.AbstractEventLoop,
        on_end: Callable[[FunctionRun, Ended], None],
    ) -> None:
        self.step = step
        self.view = Attempt(step.workflow.context)
        self.is_async = inspect.iscoroutinefunction(step.call[0])
        self.is_interrupted = False
        self.variables = variables.copy()
        self.variables.run(running_step.set, step)
        self.variables.run(running_function.set, self.view)
        self._loop = loop
        self._on_end = on_end
        self._task: asyncio.Task[Ended] | None = None

    @property
    def is_on_thread(self) -> bool:
        """Whether it awaits a plain function, or is one and has not returned something to await."""
        return self.step.awaits_thread or (not self.is_async and self._task is None)

    @property
    def occupies_thread(self) -> bool:
        """Whether it runs on a thread, where nothing can stop it."""
        if self.job is not None:
            return not self.job.done()
        return self.is_on_thread and self.has_started and not self.has_returned

    def start(self) -> None:
        """Start an async function on the loop, and a plain one on a new thread."""
        if self.is_async:
            call_on(self._loop, self._start_task, None)
            return
        try:
            name = f"step {self.step.name}"
            self.thread = threading.Thread(
                target=self.run, kwargs={"is_moved": True}, name=name, daemon=True
            )
            self.thread.start()
        except RuntimeError as error:
            self._on_end(self, error)

    def run(self, *, is_moved: bool = False) -> None:
        """Call a plain function on this thread."""
        ended = self.variables.run(_call_inside, self.step, is_moved=is_moved)
        self.has_returned = True
        if isinstance(ended, Completed | BaseException):
            self._on_end(self, ended)
        else:
            call_on(self._loop, self._start_task, ended)

    def interrupt(self, reason: StopReason) -> None:
        """Cancel an async function, once. A thread cannot be stopped."""
        self.view.cancelled.set(reason)
        if self.is_interrupted:
            return
        self.is_interrupted = True
        self.view.cancelled.interrupt_threads()
        if not self.has_started:
            self._on_end(self, asyncio.CancelledError())
        elif self._task is not None and not self.is_on_thread:
            call_on(self._loop, self._task.cancel)

    def _start_task(self, work: Awaitable[Any] | None) -> None:
        self._task = self._loop.create_task(await_in_task(self.step, work), context=self.variables)
        self._task.add_done_callback(self._on_done, context=contextvars.Context())
        if self.is_interrupted and not self.is_on_thread:
            # 1. A thread asks the loop to start this asyncio task.
            # 2. `interrupt` comes first, and finds no task to cancel.
            self._loop.call_soon(self._task.cancel)

    def _on_done(self, task: asyncio.Task[Ended]) -> None:
        self.has_returned = True
        self._on_end(self, asyncio.CancelledError() if task.cancelled() else task.result())


def calling_step(replay: Replay) -> Single | None:
    """The step of this run whose function is calling, if any."""
    step = running_step.get()
    return step if step is not None and step.workflow.replay is replay else None


def check_caller(replay: Replay, name: str) -> None:
    """Fail the task if the function of a step uses the step *name*."""
    if running_step.get() is not None and (outer := calling_step(replay)) is not None:
        on_nested_step.get()()
        mistake = (
            f"the function of step {outer.name!r} uses the step {name!r}, which a replay would"
            " skip: call the function directly, or make it a @task handler"
        )
        outer.workflow.reject(found_mistake(mistake))


def call_on(loop: asyncio.AbstractEventLoop, function: Callable[..., object], *args: Any) -> None:
    """Call *function* on *loop*: now if that is the caller's, and otherwise soon."""
    if asyncio._get_running_loop() is loop:
        function(*args)
        return
    with contextlib.suppress(RuntimeError):  # The event loop is closed.
        loop.call_soon_threadsafe(function, *args)


def call_function(step: Single) -> Ended | Awaitable[Any]:
    """Call the function. If it returns something to await, pass that to `await_function`."""
    try:
        result = _call(step)
    except BaseException as error:  # noqa: BLE001 - Any exception fails the step.
        return _raisable(error)
    return result if inspect.isawaitable(result) else _completed(step, result)


async def await_function(step: Single, work: Awaitable[Any] | None) -> Ended:
    """Await *work*, or else a new call of the function."""
    try:
        result = await (_call(step) if work is None else work)
    except (asyncio.CancelledError, GeneratorExit):
        raise
    except BaseException as error:  # noqa: BLE001 - Any exception fails the step.
        return _raisable(error)
    return _completed(step, result)


async def await_in_task(step: Single, work: Awaitable[Any] | None) -> Ended:
    """Like `await_function`, for a function that gets an asyncio task of its own."""
    ended: Ended | None = None
    try:
        with _around(step, is_moved=True):
            ended = await await_function(step, work)
    except Exception as error:  # noqa: BLE001 - Otherwise the step would never end.
        return ended if isinstance(ended, BaseException) else error
    return ended


def failure_fields(error: BaseException) -> Object:
    """The fields with which `add_steps` saves *error*."""
    failed = failure(error)
    fields = {"error": failed.error or type(error).__name__}
    return fields if failed.exception is None else {**fields, "exception": failed.exception}


def _call(step: Single) -> Any:
    function, args, kwargs = step.call if step.copies is None else step.copies.for_attempt()
    return (function if step.wrap is None else step.wrap(function))(*args, **kwargs)


def _call_inside(step: Single, *, is_moved: bool) -> Ended | Awaitable[Any]:
    ended: Ended | Awaitable[Any] | None = None
    try:
        with _around(step, is_moved=is_moved):
            ended = call_function(step)
    except Exception as error:  # noqa: BLE001 - Otherwise the step would never end.
        return ended if isinstance(ended, BaseException) else error
    return ended


def _around(step: Single, *, is_moved: bool) -> contextlib.AbstractContextManager[object]:
    """What Django or Flask needs around the function of *step*."""
    around: Around | None = step.workflow.context._around_step
    if around is not None:
        return around(is_moved=is_moved)
    return flask_context.of_step() if is_moved and flask_context.active() else _NOTHING


def _completed(step: Single, result: Any) -> Ended:
    replay, annotation = step.workflow.replay, step.returns.annotation
    if result is None and step.copies is not None:
        step.copies.warn_if_changed(step)
    if replay.rules.keeps_classes and step.kind == "function":
        owner, is_secret = partial(_owner, step), _must_encrypt(step, result)
        kept = saved_results.to_save(result, step.returns, replay.rules, owner, is_secret=is_secret)
        return Completed(*kept)
    may_be_large = step.kind == "task" or replay.rules.saves_large_results
    bytes_max = LARGE_BYTES_MAX if may_be_large else PAYLOAD_BYTES_MAX
    keeps_types = step.kind == "function" and replay.rules.keeps_types
    unset = None
    try:
        if step.kind == "task":  # A child that runs without a cluster.
            is_marked = type(result) is Marked
            unset = result.unset if is_marked else annotation.unset_text(result)
            result = result.form if is_marked else result
        if typed := keeps_types and step_results.with_types(result, step.returns):
            copy, size = kept_with_size(typed, bytes_max)
        else:
            is_secret = annotation.is_encrypted and step.kind == "function"
            form = annotation.encrypted(result) if is_secret else result
            copy, size = kept_result(form, annotation, bytes_max, _owner(step))
            step.returns.read(copy)  # Once it is saved, no replay could get past it.
            if marked := keeps_types and step_results.with_unset(copy, result, step.returns):
                copy, size = kept_with_size(marked, bytes_max)
        if (typed and annotation.is_encrypted) or _must_encrypt(step, copy):
            copy, size = kept_encrypted(copy, replay.secrets, bytes_max)
    except Exception as error:  # noqa: BLE001 - The user's class may raise any error.
        return UnreportableError(error)
    return Completed(copy, size, unset)


def _must_encrypt(step: Single, result: Any) -> bool:
    """A result that is an envelope itself gets a second one, because a replay opens the outer."""
    replay = step.workflow.replay
    is_untyped = step.returns.annotation.is_untyped and step.kind == "function"
    if result is None or not (is_untyped and replay.rules.encrypts_untyped):
        return False
    return replay.secrets.has_values or is_envelope(result) or has_keys()


def _owner(step: Single) -> str:
    """Name the function, because a program may make ever new names for its steps."""
    work: Any = step.call[0]
    work = work.func if type(work) is partial else work
    return f"the result of the step function {getattr(work, '__qualname__', type(work).__name__)!r}"


def _raisable(error: BaseException) -> BaseException:
    if isinstance(error, SystemExit | KeyboardInterrupt):
        return exited(error)
    if isinstance(error, StopIteration):  # A future cannot hold it.
        replaced = RuntimeError("the step's function raised StopIteration")
        replaced.__cause__ = error
        return replaced
    return error
