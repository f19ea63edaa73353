"""The context of a handler: the task, whether to stop, its progress and its steps.

It does no I/O: progress, checkpoints and output are passed to callbacks.
"""

from __future__ import annotations

import asyncio
import builtins
import importlib
import inspect
import threading
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from contextvars import ContextVar
from dataclasses import InitVar, dataclass, field
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn, ParamSpec, TypeVar, overload

from quorate.client.current_run import Effect, current_run, log_fields
from quorate.client.signals import Signal, hint_of
from quorate.conversion.annotations import Annotation
from quorate.conversion.reports import UNDECLARED, Report, ReportTypes, write_encrypted
from quorate.conversion.scrubbing import RunSecrets
from quorate.worker.batch_item import BatchItem
from quorate.worker.cancellation import Cancellation
from quorate.worker.kept_values import finite, kept
from quorate.worker.resources import Resource
from quorate.worker.steps.interpreter import compensation
from quorate.worker.steps.step import Step
from quorate.worker.task_log import TaskLog, log

if TYPE_CHECKING:
    from quorate.client.submissions import Submission, Submittable
    from quorate.worker.steps.running.engine import Engine
    from quorate.worker.steps.workflow import Workflow, WorkflowSource

T = TypeVar("T")
P = ParamSpec("P")
T1 = TypeVar("T1")
T2 = TypeVar("T2")
T3 = TypeVar("T3")
T4 = TypeVar("T4")
T5 = TypeVar("T5")
T6 = TypeVar("T6")

SleepTime = float | timedelta | datetime

# The context that a test has passed to a handler. Unlike `current_run`, only `current` reads it.
_test_context: ContextVar[Context | None] = ContextVar("quorate.of_test", default=None)


class GiveUp(Exception):
    """Raise this in a handler to fail the task without further attempts."""

    _is_mistake = False


def found_mistake(message: str) -> GiveUp:
    """The error for a bug that the worker finds. The code has not given up, so a step pauses."""
    error = GiveUp(message)
    error._is_mistake = True
    return error


def is_mistake(error: BaseException | None) -> bool:
    """Whether the worker has raised this `GiveUp`, and not the user's code."""
    return isinstance(error, GiveUp) and error._is_mistake


class NotStarted(GiveUp):
    """The handler was not started, because the task does not match this version of the program."""


def ignore(_value: Any) -> None:
    """Do nothing. This is the default callback, for a context that a test creates."""


_WORKFLOW_LOCK = threading.RLock()
_REPEATED_MAP = (
    "a map outside a step submits the tasks of {} again in each replay: move it into a step's"
    ' function, or write context.all(context.step("item", handler, each) for each in items)'
)
_REPEATED_LOCK = (
    "the lock {!r} is taken outside a step, so a workflow gives it up whenever it waits, and takes"
    " it again in each replay: move the `with` block into a step's function"
)


class _Dependencies:
    """A step for each task in `depends_on`. A test sets their results instead."""

    def __get__(self, context: Context | None, _owner: object = None) -> Sequence[Step[Any]]:
        return () if context is None else context._open_workflow().dependencies

    def __set__(self, context: Context, results: Sequence[Any]) -> None:
        context._workflow = _bare_workflow(context, results)


@dataclass(slots=True, kw_only=True)
class Context:
    """The task that a handler is running. To test a handler, create a `Context` without arguments.

    All methods can be called from any thread, and only `emit` and steps may wait for the cluster.
    Each attribute has a default, and a test can pass it as an argument.

    Attributes:
        task_id: the task's id.
        type: the name of its type.
        queue: the name of its queue.
        meta: its option `meta`.
        tenant: its tenant, or None.
        key: its ordering key, or None.
        parent: the id of the workflow whose child this task is, or None.
        scheduled_for: when the task was due, in UTC, if a schedule submitted it. A copy of such a
            task has the time of its original.
        attempt: counts from 1, and starts again after each new step. In a step's function, that of
            the step.
        max_attempts: how many attempts the task has. In a step's function, those of the step.
        deliveries: how often the task was leased. Unlike `attempt`, it counts every run.
        lease_token: increases with each lease, so your storage can use it as a fencing token.
        last_checkpoint: the last checkpoint that an earlier run saved, or None. It has the type
            that `@task(checkpoint=…)` declares.
        cancelled: its `wait(seconds)` sleeps, but returns True as soon as the handler should stop.
            Its `reason` is None, "cancelled", "timeout", "lease lost" or "shutdown", and in a
            workflow also "suspended" or "failed".
        items: in a batch handler, the task of each item, in the order of the list.
        dependencies: a step for each task in `depends_on`, in that order. A test passes the result
            of each, or the exception of a failed one.
        traceparent: the W3C trace context, or None without a trace.
        tracestate: the vendors' part of that context, or None.
        baggage: the W3C header `baggage` that came with that context, or None.
        waited_seconds: how long the task waited before this run, or None without a trace.
        resources: for a test, the value of each resource, as in `Context(resources={http: fake})`.
        signals: for a test, the data of the signals of each name or `Signal`, oldest first.
        on_progress: for a test, a function that gets each value of `progress`.
        on_checkpoint: the same for `checkpoint`.
        on_emit: the same for `emit`.
        on_submit: the same for the `Submission` of each `submit`, which is not sent then.
    """

    # A worker sets each field itself, without the constructor: see `runs/contexts.py`.
    task_id: str = ""
    type: str = ""
    queue: str = "default"
    attempt: int = 1
    max_attempts: int = 4
    deliveries: int = 1
    tenant: str | None = None
    key: str | None = None
    parent: str | None = None
    lease_token: int = 0
    meta: Mapping[str, str] = field(default_factory=dict)
    traceparent: str | None = None
    tracestate: str | None = None
    baggage: str | None = None
    waited_seconds: float | None = None
    scheduled_for: datetime | None = None
    last_checkpoint: Any = None
    items: Sequence[BatchItem] = ()
    cancelled: Cancellation = field(default_factory=Cancellation)
    resources: Mapping[Resource[Any], Any] = field(default_factory=dict, repr=False)
    on_progress: Callable[[Any], None] = ignore
    on_checkpoint: Callable[[Any], None] = ignore
    on_emit: Callable[[Any], None] = ignore
    on_submit: Callable[[Submission[Any]], None] = ignore
    signals: Mapping[Any, Sequence[Any]] = field(default_factory=dict, repr=False)
    # Only the worker uses these. They are fields so that `dataclasses.replace` copies them.
    _is_origin: bool = field(default=True, repr=False, compare=False)
    _origin_tenant: str | None = field(default=None, repr=False, compare=False)
    _first_attempt: Mapping[str, Any] | None = field(default=None, repr=False, compare=False)
    _pauses: bool = field(default=False, repr=False, compare=False)  # In place of failing.
    _created_at: str | None = field(default=None, repr=False, compare=False)
    _timeout_seconds: float | None = field(default=None, repr=False, compare=False)
    _source: WorkflowSource | None = field(default=None, repr=False, compare=False)
    _workflow: Workflow | None = field(default=None, repr=False, compare=False)
    _has_saved_steps: bool = field(default=False, repr=False, compare=False)
    # The warning for a map or a lock before any step.
    _replay_warning: str | None = field(default=None, repr=False, compare=False)
    _effect: Effect | None = field(default=None, repr=False, compare=False)  # Before any step.
    _secrets: RunSecrets | None = field(default=None, repr=False, compare=False)
    # See `Around` in steps/running/functions.py.
    _around_step: Callable[..., Any] | None = field(default=None, repr=False, compare=False)
    _reports: ReportTypes = field(default=UNDECLARED, repr=False, compare=False)
    _returns: Annotation | None = field(default=None, repr=False, compare=False)
    if TYPE_CHECKING:
        dependencies: _Dependencies = field(default=_Dependencies())
    else:  # The slot of a field would replace the descriptor.
        dependencies: InitVar[Sequence[Any]] = _Dependencies()

        def __post_init__(self, dependencies: Sequence[Any]) -> None:
            if dependencies and self._source is None and self._workflow is None:
                self.dependencies = dependencies

        def __getitem__(self, key: object) -> None:
            raise TypeError(
                f"a Context is no dict, and has no key {key!r}: use its attributes, such as"
                " `task_id` and `attempt`, and @resource for what tasks share. If the parameter is"
                " for data, write @task(context=False)"
            )

        __iter__ = None  # Otherwise Python would iterate with `__getitem__`.

    @staticmethod
    def current() -> Context | None:
        """The context of the handler that is calling, or None outside a handler.

        With it, a library can use steps although its callers pass no context.
        """
        run = current_run.get()
        return run if isinstance(run, Context) else _test_context.get()

    @property
    def is_cancelled(self) -> bool:
        """Whether the handler should stop. A handler that runs on a thread should check this.

        Once the handler has read True, what it returns is not the task's result.
        """
        return self.cancelled.is_set()

    @property
    def is_last_attempt(self) -> bool:
        """Whether the task fails permanently if this run fails."""
        return self.attempt >= self.max_attempts

    def raise_if_cancelled(self) -> None:
        """Raise `asyncio.CancelledError` if the handler should stop, even if it is synchronous.

        Between steps, it leaves a request to cancel the task to the next step, as a replay does.
        """
        if (engine := self._engine) and engine.defers_cancel:
            return
        if self.is_cancelled:
            raise asyncio.CancelledError

    @property
    def log(self) -> TaskLog:
        """A logger that adds the task's id to each message, and is silent during a replay."""
        task_log = TaskLog(log, log_fields(self))
        task_log.context = self
        return task_log

    @property
    def is_replaying(self) -> bool:
        """Whether an earlier run has run the caller's code. Use it only for logs and metrics."""
        if engine := self._engine:
            return engine.is_replaying
        return self._source is not None and self._source.is_resumed

    def get(self, resource: Resource[T]) -> T:
        """Return the value of a `@resource`. If it is not open yet, the call opens it.

        Args:
            resource: the function that is decorated with `@resource`.

        Raises:
            LookupError: the worker does not know the resource.
            ResourceFailed: it could not be opened in this process.
        """
        if not isinstance(resource, Resource):
            raise TypeError(
                f"{resource!r} is not a resource: decorate it with @resource. A Context is no dict,"
                " and describes its task in attributes, such as `task_id` and `attempt`"
            )
        try:
            value: T = self.resources[resource]
        except KeyError:
            raise LookupError(
                f"the resource {resource.name} is not open: import its module in a module of the"
                " worker, or pass it in `resources` of `Worker` or `Context`"
            ) from None
        return value

    def progress(self, value: Any) -> None:
        """Report the task's progress to users. It is sent in the background.

        Args:
            value: any JSON value, or one of the type in `@task(progress=…)`. It replaces the
                previous one.

        Raises:
            TypeError, ValueError, OverflowError: the value cannot be serialized, or exceeds 1 MiB.
        """
        value = self._prepare_report("progress", value)
        if engine := self._engine:
            engine.progress(value)
        elif not self.is_replaying:
            self.on_progress(value)

    def emit(self, value: Any) -> None:
        """Append *value* to the task's output, which `handle.output()` yields as it arrives.

        Values are sent in the background, and are stored before the task's outcome. If the cluster
        cannot keep up, a synchronous handler waits here. An async handler never does: beyond
        16 MiB, its oldest unsent values are dropped.

        Args:
            value: such as the next words of a text: any JSON value, or one of the type in
                `@task(output=…)`.

        Raises:
            TypeError, ValueError, OverflowError: the value cannot be serialized, or exceeds 1 MiB.
        """
        value = self._prepare_report("output", value)
        if engine := self._engine:
            engine.emit(value)
        else:
            self.on_emit(value)

    def checkpoint(self, value: Any) -> None:
        """Save *value* for the task's next attempt, in case this one does not finish.

        The value is sent in the background. If the worker dies before the value is stored, the next
        attempt gets the previous checkpoint.

        Args:
            value: any JSON value, or one of the type in `@task(checkpoint=…)`. The next attempt
                gets it as `last_checkpoint`.

        Raises:
            TypeError, ValueError, OverflowError: the value cannot arrive intact, or exceeds 1 MiB.
        """
        if self._secrets is not None:  # In a test, the declared type may be unknown.
            self._reports.check_untyped(value)
        self.on_checkpoint(self._prepare_report("checkpoint", value))

    def _prepare_report(self, kind: Report, value: Any) -> Any:
        """What the cluster stores for *value*. A test gets the value itself, once it is checked."""
        secrets = self._secrets
        if secrets is None:  # Only the context of a real run has secrets.
            self._reports.write(kind, value)
            return value
        if secrets.has_values and self._reports.is_untyped(kind):
            value = value if kind == "output" else finite(kind, value)
            return secrets.reporting().run(partial(write_encrypted, kind), kept(value))
        if kind in self._reports.annotations:
            masking = secrets.reporting() if kind in self._reports.encrypted else secrets
            value = masking.run(partial(self._reports.write, kind), value)
        return value if kind == "output" else finite(kind, value)

    # Steps. Each starts when it is first waited for: `await step`, or `step.result()`.

    @overload
    def step(self, name: str, child: Submission[T], /) -> Step[T]: ...
    @overload
    def step(
        self, name: str, child: Submittable[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> Step[T]: ...
    @overload
    def step(
        self, name: str, function: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> Step[T]: ...
    @overload
    def step(
        self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> Step[T]: ...
    def step(self, name: str, work: Any, /, *args: Any, **kwargs: Any) -> Step[Any]:
        """Run a function here, or a `@task` handler as a child task, and save the result.

        When the handler runs again, the step returns that result at once. If it keeps raising, it
        pauses after about an hour, until you resume the workflow. Its wait raises `StepFailed` only
        after `GiveUp`, or if the step or the workflow states `max_attempts`.

        Args:
            name: any text, by which a replay finds the saved result. It may be used repeatedly.
            work: a synchronous or async function, a handler, or a `Submission`.
            *args: the arguments of the function or handler.
            **kwargs: its arguments by name.

        Raises:
            TypeError: *work* is none of these, or a child does not take the arguments.

        Examples:
            ```python
            @task
            async def welcome(context: Context, name: str) -> None:
                greeting = await context.step("greet", greet, name)  # A child task.
                await context.sleep("pause", timedelta(hours=1))
                await context.step("show", print, greeting)  # A local step.
            ```
        """
        return (self._workflow or self._open_workflow()).step(name, work, args, kwargs)

    @overload
    def submit(self, name: str, task: Submission[Any], /) -> Step[str]: ...
    @overload
    def submit(
        self, name: str, task: Submittable[P, Any], /, *args: P.args, **kwargs: P.kwargs
    ) -> Step[str]: ...
    def submit(self, name: str, task: Any, /, *args: Any, **kwargs: Any) -> Step[str]:
        """Start a task once, and return its id. It is no child, so it outlives the workflow.

        Like a child, it ignores the queue's `max_length`, and waits while the cluster is full.

        Args:
            name: the step's name.
            task: a handler, or a `Submission`.
            *args: the handler's arguments.
            **kwargs: its arguments by name.
        """
        return self._open_workflow().submit(name, task, args, kwargs)

    def sleep(self, name: str, duration: SleepTime, /) -> Step[None]:
        """Wait for some seconds, or until a time, without holding a worker.

        Args:
            name: the step's name.
            duration: seconds, a `timedelta`, or a `datetime` with a time zone.

        Raises:
            TypeError, ValueError: the duration is invalid, or longer than ten years.
        """
        return self._open_workflow().sleep(name, duration)

    @overload
    def signal(self, name: Signal[T], /, *, timeout: SleepTime | None = None) -> Step[T]: ...
    @overload
    def signal(
        self, name: str, /, annotation: builtins.type[T], timeout: SleepTime | None = None
    ) -> Step[T]: ...
    @overload
    def signal(
        self, name: str, /, annotation: object = ..., timeout: SleepTime | None = None
    ) -> Step[Any]: ...
    def signal(
        self, name: Signal[Any] | str, /, annotation: object = Any, timeout: SleepTime | None = None
    ) -> Step[Any]:
        """Read the data of the oldest unread signal of this name, or wait for one.

        Args:
            name: a `Signal`, or the signal's name.
            annotation: the type of its data, if *name* is a string.
            timeout: seconds, a `timedelta` or a `datetime`. None waits without a limit.

        Raises:
            TimeoutError: from the wait, if no signal has arrived in time.
            ValueError: from the wait, if the data is not valid for the type.
        """
        if isinstance(name, Signal):
            if annotation is not Any:
                raise TypeError(f"{name!r} has its type: remove {annotation!r}, or write timeout=…")
            annotation, name = hint_of(name), name.name
        return self._open_workflow().signal(name, annotation, timeout)

    @overload
    def all(self, steps: Iterable[Step[T]]) -> Step[list[T]]: ...
    @overload
    def all(self, a: Step[T1], /) -> Step[tuple[T1]]: ...
    @overload
    def all(self, a: Step[T1], b: Step[T2], /) -> Step[tuple[T1, T2]]: ...
    @overload
    def all(self, a: Step[T1], b: Step[T2], c: Step[T3], /) -> Step[tuple[T1, T2, T3]]: ...
    @overload
    def all(
        self, a: Step[T1], b: Step[T2], c: Step[T3], d: Step[T4], /
    ) -> Step[tuple[T1, T2, T3, T4]]: ...
    @overload
    def all(
        self, a: Step[T1], b: Step[T2], c: Step[T3], d: Step[T4], e: Step[T5], /
    ) -> Step[tuple[T1, T2, T3, T4, T5]]: ...
    @overload
    def all(
        self, a: Step[T1], b: Step[T2], c: Step[T3], d: Step[T4], e: Step[T5], f: Step[T6], /
    ) -> Step[tuple[T1, T2, T3, T4, T5, T6]]: ...
    @overload
    def all(self, *members: Step[T]) -> Step[tuple[T, ...]]: ...
    def all(self, *members: Any, steps: Any = None) -> Step[Any]:
        """Run steps at the same time, and return their results in the given order.

        `all(a, b)` gives a tuple, in which each result keeps its type. `all(steps)` gives a list.
        If some fail, the wait raises the error of the first in that order, when all have ended.

        Args:
            *members: several steps, or one iterable of steps.
            steps: that iterable, by name.
        """
        if steps is not None and members:
            raise TypeError("context.all takes several steps or one iterable of steps, not both")
        if len(members) == 1 and not isinstance(members[0], Step):
            return self._open_workflow().all(members[0], list)
        if steps is not None:
            return self._open_workflow().all(steps, list)
        return self._open_workflow().all(members, tuple)

    def first(self, *steps: Step[T]) -> Step[Step[T]]:
        """Run *steps* at the same time, return the one that ends first, and cancel the others.

        Args:
            *steps: at least one step. The winner may be one that has failed.
        """
        return self._open_workflow().first(steps)

    def patched(self, name: str, /) -> Step[bool]:
        """Whether the workflow takes the new path of the change *name*.

        It returns False if earlier code has passed this place, and True otherwise. The result is
        saved, so the workflow stays on one path until it restarts.

        Args:
            name: a name that you choose for this change of the code.
        """
        return self._open_workflow().patched(name)

    def scope(self, name: str, /) -> AbstractContextManager[None]:
        """Put *name* and a slash before the names of the steps that a `with` block makes.

        Scopes can be nested, and asyncio tasks inherit them. Signals and patches keep their names.

        Args:
            name: it follows the rules for a step's name.

        Examples:
            ```python
            async def book(context: Context, city: str) -> None:
                with context.scope(city):
                    await context.step("show", print, city)  # The step "Rome/show".
            ```
        """
        return self._open_workflow().scope(name)

    def compensating(self, compensates: bool = True, /) -> AbstractContextManager[None]:
        """Say that the steps of a `with` block undo earlier ones, or with False that they do not.

        Without this, steps count as a compensation if they are made while an exception is handled.

        Args:
            compensates: whether the block's steps are a compensation.
        """
        return compensation.declared(compensates)

    def shielded(self) -> AbstractContextManager[None]:
        """Keep a cancel from the steps, sleeps and waits for signals in a `with` block.

        The first wait after the block raises the cancel. If the handler returns first, the task
        completes. The block does not make its steps compensations.

        Examples:
            ```python
            async def settle(context: Context, seller: str) -> None:
                with context.shielded():  # The parcel has left, so it is too late to cancel.
                    await context.sleep("returns", timedelta(days=14))
                    await context.step("payout", print, seller)
            ```
        """
        return compensation.shielded()

    def restart(self, checkpoint: Any = None) -> NoReturn:
        """Discard the steps, and start the task again with *checkpoint* as `last_checkpoint`.

        Other workflow engines call this continue-as-new.

        Args:
            checkpoint: what the workflow needs to continue, as in `checkpoint`.
        """
        workflow = self._open_workflow()
        if workflow.replay.rules.refuses_changes:
            self._reports.check_untyped(checkpoint)
        workflow.shell.restart(self._prepare_report("checkpoint", checkpoint))

    @property
    def step_key(self) -> str:
        """Inside a step's function: an idempotency key that is equal for each run of that step."""
        return self._open_workflow().step_key()

    @property
    def _engine(self) -> Engine | None:
        """The step engine. Only a run in a worker has one, once it has used a step."""
        workflow = self._workflow
        return None if workflow is None else workflow.engine

    def _begin_map(self, name: str) -> None:
        self._require_step(_REPEATED_MAP.format(name))

    def _begin_lock(self, name: str) -> None:
        self._require_step(_REPEATED_LOCK.format(name))

    def _begin_effect(self, effect: Effect) -> None:
        if self._source is None or effect[0] not in self._source.refused_effects:
            return
        if self._workflow is not None or self._source.is_resumed:
            self._open_workflow().on_effect(effect)
        else:
            self._effect = self._effect or effect

    def _require_step(self, mistake: str) -> None:
        """Raise *mistake* between a workflow's steps. Before any step, keep it as a warning."""
        if self._workflow is None:  # Only a step would show that the handler is a workflow.
            self._replay_warning = mistake
        elif not self._workflow.is_in_step:
            raise RuntimeError(mistake)

    def _open_workflow(self) -> Workflow:
        """Return the workflow. The first call creates it, and hands it the warnings so far."""
        with _WORKFLOW_LOCK:
            if self._workflow is None and self._source is not None:
                self._workflow = self._source.open_workflow(self)
                if self._replay_warning is not None and (engine := self._engine):
                    engine.warn(self._replay_warning)
            elif self._workflow is None:
                self._workflow = _bare_workflow(self, ())
            return self._workflow


def as_current(context: Context, call: Callable[[], Any]) -> Any:
    """Call a handler so that `Context.current` finds a test's *context*, also while it awaits."""
    if context._secrets is not None:  # Only the context of a real run has secrets.
        return call()
    token = _test_context.set(context)
    try:
        result = call()
    finally:
        _test_context.reset(token)
    return _awaited_as_current(context, result) if inspect.iscoroutine(result) else result


async def _awaited_as_current(context: Context, work: Awaitable[Any]) -> Any:
    outer = _test_context.get()
    _test_context.set(context)
    try:
        return await work
    finally:
        _test_context.set(outer)  # `reset` fails if the garbage collector closes the coroutine.


def _show_public_arguments() -> None:
    """Leave the worker's fields, and the long annotations, out of `help(Context)`."""
    parameters = inspect.signature(Context.__init__).parameters
    public = [
        parameter.replace(annotation=parameter.empty)
        for name, parameter in parameters.items()
        if not name.startswith("_")
    ]
    Context.__init__.__signature__ = inspect.Signature(public)  # type: ignore[attr-defined]


_show_public_arguments()


def _bare_workflow(context: Context, dependencies: Sequence[Any]) -> Workflow:
    # Only tests need this module, which builds on this one.
    bare = importlib.import_module("quorate.worker.steps.shells.bare")
    workflow: Workflow = bare.BareShell(context, dependencies).workflow
    return workflow
