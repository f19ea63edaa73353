"""Creates the steps of one run, for the methods of `Context`. A shell waits for them."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from copy import copy
from datetime import datetime
from functools import cached_property
from types import FunctionType, MethodType
from typing import TYPE_CHECKING, Any, NoReturn, Protocol, TypeVar

from quorate.base.errors import EncryptionError
from quorate.base.values.constants import LARGE_BYTES_MAX
from quorate.base.values.step_values import (
    AFTER_EXCEPTION,
    AFTER_FAILURE,
    CLEANUP,
    DEPENDENCY_PREFIX,
    PATCH_PREFIX,
    STEPS_MAX,
)
from quorate.client.before_submit import prepared
from quorate.client.current_run import Effect
from quorate.client.declarations import with_limits
from quorate.client.long_fields import check_options
from quorate.client.submissions import Submission, Submittable, check_data, requested
from quorate.conversion import classes, placeholders, results
from quorate.conversion.annotations import short_repr, tolerates_changes
from quorate.conversion.encryption import child_data
from quorate.conversion.encryption.places import is_in_use
from quorate.conversion.scrubbing import NO_RUN
from quorate.conversion.step_results import Lost
from quorate.protocol.validation.field_types import Invalid
from quorate.protocol.validation.task_options import OPTIONS
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.step_names import saved_name
from quorate.runtime.mistakes import suggestion
from quorate.worker.context import Context, GiveUp, NotStarted, found_mistake
from quorate.worker.handler import Handler
from quorate.worker.kept_values import kept_with_size
from quorate.worker.renames import check_plain_name, check_step_name
from quorate.worker.retry import SECONDS_MAX
from quorate.worker.session.actions import Object
from quorate.worker.steps import conditions, effects, secret_names, submitting
from quorate.worker.steps.core.replay import Replay
from quorate.worker.steps.errors import is_saved
from quorate.worker.steps.interpreter import compensation
from quorate.worker.steps.kinds import All, First, Part, Patch, Signal, Single, command_to_give
from quorate.worker.steps.matching import inputs
from quorate.worker.steps.matching.branches import Branches
from quorate.worker.steps.matching.record import OPTIONAL
from quorate.worker.steps.running import arguments
from quorate.worker.steps.running.functions import (
    StepContext,
    calling_step,
    check_caller,
    on_step_key,
)
from quorate.worker.steps.step import Step, StepOptions

if TYPE_CHECKING:
    from quorate.worker.steps.adapters import Steps
    from quorate.worker.steps.running.engine import Engine

G = TypeVar("G", All, First)

_NOT_FOR_CHILDREN = ("id", "idempotency_key", "debounce", "unique", "unique_key", "key_on_failure")
_OPTIONS_WARNING = (
    "this workflow began before the upgrade to Quorate 0.4, so its functions have the task's"
    " backoff, at most the task's attempts and timeout, and no limits of their own"
)
_SHIELD_WARNING = (
    "this workflow began before the upgrade to Quorate 0.5, so context.shielded has no effect"
)

# What the innermost `scope` puts before names. A child that a test calls inline has other steps.
_scope: ContextVar[tuple[Workflow | None, str]] = ContextVar("quorate.scope", default=(None, ""))

# Reading a group ends here, so that an endless generator is refused too.
_MEMBERS_MAX = 2 * STEPS_MAX
_TOO_MANY = (
    f"steps_full: the task would have more than {_MEMBERS_MAX:,} steps, the limit is"
    f" {STEPS_MAX:,}; submit independent items as separate tasks, or use restart between"
    " smaller groups"
)
# Each returns why the caller may not begin a step now, as the rest of a sentence about that step.
step_checks: set[Callable[[], str | None]] = set()


class WorkflowSource(Protocol):
    """The run that a context belongs to."""

    @property
    def is_resumed(self) -> bool:
        """Whether the handler is running, and an earlier run has reached a step."""

    @property
    def sorts_sets(self) -> bool:
        """Whether the sets in the task's data must iterate in sorted order."""

    @property
    def refused_effects(self) -> Sequence[str]:
        """What the handler must not send between its steps, once it has been called."""

    def open_workflow(self, context: Context) -> Workflow:
        """Create the steps of the run, which has just used its first one."""

    def warn(self, text: str) -> None:
        """Give the task a warning, also if it has no steps or they have ended."""


class Shell(Protocol):
    """How one kind of handler waits for its steps: see `shells/`."""

    replay: Replay

    def wait(self, step: Part) -> Generator[Any, None, Any]:
        """Await *step*."""

    def block(self, step: Part) -> Any:
        """Wait for *step* on this thread."""

    def restart(self, checkpoint: Any) -> NoReturn:
        """End the run, and discard its steps."""


class Workflow:
    """The steps of one run. Any thread may use it. A test's own `Context` has no *engine*."""

    def __init__(
        self, context: Context, shell: Shell, engine: Engine | None, depends_on: Sequence[str]
    ) -> None:
        self.context, self.shell, self.engine, self.replay = context, shell, engine, shell.replay
        self.replay.secrets = context._secrets or NO_RUN
        self.waits_of_tasks: dict[object, Generator[Any, None, Any]] = {}
        self.of_adapters: Steps | None = None
        self.wait: Callable[[Part], Generator[Any, None, Any]] = shell.wait  # See `conditions.py`.
        self.lock = threading.RLock() if engine is None else engine.lock
        self._branches = Branches(None) if engine is None else engine.branches
        self._depends_on = depends_on
        self._patches: dict[str, Patch] = {}
        if engine is not None:
            context.__class__ = StepContext
        if context._effect is not None:
            self.replay.effect = effects.mistake_of(context._effect, is_sent=True)

    @property
    def is_in_step(self) -> bool:
        """Whether the caller is the function of a step, which a replay skips."""
        return calling_step(self.replay) is not None

    def reject(self, mistake: GiveUp) -> NoReturn:
        """Fail the task because of a mistake in the handler's code."""
        if self.engine is None:
            raise mistake
        self.engine.unwind(mistake)

    def placeholder(self, name: str, lost: Lost) -> Any:
        """What the handler gets from the completed step *name*, whose result is *lost*."""

        def stop() -> NoReturn:
            give = f"give the step that data with {command_to_give(name)}. Or "
            give *= self.replay.rules.keeps_classes
            mistake = found_mistake(
                f"the handler uses the result of step {name!r}, which has completed, but its result"
                f" cannot be restored: {lost.args[1]}. Let the step return only the data that you"
                f" need, such as an id, with a true annotation. To go on, {give}deploy code that"
                " does not use this result, and resume the workflow. Only if the step's effect may"
                f" repeat, run it again with `quorate resume ID --from {name!r} --new-keys`"
            )
            # Unlike `reject`, this still saves the steps of other branches that have returned.
            with self.lock:
                self.replay.fail(mistake)
                if self.engine is None or self.replay.phases.handler == "finished":
                    raise mistake
                self.engine.schedule()
            raise asyncio.CancelledError

        return placeholders.Placeholder(classes.find(lost.args[0]), stop)

    def on_effect(self, effect: Effect) -> None:
        """Stop a replay before an effect of the handler's own code, or else the next step."""
        if self.is_in_step or self.replay.phases.handler != "running":
            return
        with self.lock:
            if not self.context.is_replaying:
                self.replay.effect = self.replay.effect or effects.mistake_of(effect, is_sent=True)
                return
            mistake = effects.mistake_of(effect, is_sent=False)
            if self.replay.phases.lease != "ended":
                self.replay.fail(mistake)
        self.reject(mistake)

    def step(self, name: str, work: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Part:
        """Create the step of a function or a child."""
        name = self._allowed(name)
        # Check the class, because a mock has every attribute.
        if type(work) is not FunctionType and (
            type(work) is Submission or hasattr(type(work), "submission")
        ):
            step = self._child(name, work, args, kwargs)
        elif _enqueues(work):  # Its result could not be saved, after it has had its effect.
            self.reject(
                found_mistake(f"step {name!r}: pass the task itself, without `.{work.__name__}`")
            )
        elif callable(work):
            step = self._function(name, work, args, kwargs)
        else:
            self._number(name)  # This raises if the name was left out, the likelier mistake.
            advice = "pass the function and its arguments, without calling it"
            if isinstance(work, str):
                advice += f". For a child of this type, pass Submission({short_repr(work)}, data)"
            raise TypeError(
                f"step {name!r} needs a function, a @task handler or a Submission, not"
                f" {short_repr(work)}: {advice}"
            )
        self.replay.unawaited[step] = None
        return step

    def submit(self, name: str, work: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Part:
        """Create a step that submits a task. Its inputs are compared as those of a child."""
        name = self._allowed(name)
        if type(work) is Submission and not (args or kwargs):
            submission = work
        elif hasattr(type(work), "submission"):
            submission = work.submission(*args, **kwargs)
        else:
            raise TypeError(
                f"step {name!r} needs a @task handler and its arguments, or a Submission, not"
                f" {short_repr(work)}"
            )
        if submission.options.get("id") is not None:
            raise ValueError(f"step {name!r} chooses the id of its task: remove the option 'id'")
        step = Single(self, self._number(name), "function", results.of_hint(str))
        step.call = (work, args, kwargs) if isinstance(work, Handler) else (submission, (), {})
        self._add(step)
        step.given, step.call = step.call, (submitting.submit, (step, submission), {})
        self.replay.unawaited[step] = None
        return step

    def sleep(self, name: str, duration: object) -> Part:
        """Create a sleep."""
        step = self._sleep(self._number(self.scoped(name)), duration)
        self.replay.unawaited[step] = None
        return step

    def signal(self, name: str, annotation: Any, timeout: object) -> Part:
        """Create a wait for a signal."""
        if isinstance(timestamps.in_seconds(annotation), (int, float)):
            raise TypeError(f"signal {name!r} got {annotation!r} as its type: write timeout=…")
        timeout_name = self._number(name, "timeout:")
        sleep = None if timeout is None else self._sleep(timeout_name, timeout)
        step = Signal(self, name, results.of_hint(annotation), sleep)
        step.compensates, step.is_protected = self.compensation_for(step), self.shields(step)
        self.replay.unawaited[step] = None
        return step

    def patched(self, name: str) -> Part:
        """Return the answer for a patch. Each call with this *name* gets the same step."""
        check_plain_name(name, "a patch's name")
        check_caller(self.replay, PATCH_PREFIX + name)
        with self.lock:
            patch = self._patches.setdefault(name, Patch(self, PATCH_PREFIX + name))
            if self.replay.phases.steps != "loading" and not patch.is_settled:
                patch.settle(self.replay)  # Waiting for it would let other branches overtake.
            if self.engine is not None:
                self.engine.on_patch()
        return patch

    @contextmanager
    def scope(self, name: str) -> Iterator[None]:
        """Put *name* before the names of the block's functions, children and sleeps."""
        check_step_name(name, "a scope's name")
        outer = _scope.get()
        _scope.set((self, f"{self.scoped(name)}/"))
        try:
            yield
        finally:
            _scope.set(outer)  # `reset` would fail if another asyncio task closes a generator.

    def scoped(self, name: str) -> str:
        """*name* in the caller's scope. An invalid one stays so, for `_number` to reject."""
        workflow, prefix = _scope.get()
        return prefix + name if workflow is self and name and issubclass(type(name), str) else name

    def all(self, steps: Iterable[Step[Any]], container: Callable[[Any], Sequence[Any]]) -> Part:
        """Create a wait for all *steps*, whose results come in a *container*."""
        group = self._group(All, steps)
        group.container = container
        return group

    def first(self, steps: Sequence[Step[Any]]) -> Part:
        """Create a race."""
        if not steps:
            raise ValueError("context.first needs at least one step")
        race = self._group(First, steps)
        for single in race.singles():
            single.is_racing = True
        return race

    def set_options(self, step: Step[Any], options: Object) -> None:
        """Give a function or a child its own attempts."""
        if not isinstance(step, Single) or not hasattr(step, "call"):  # Sleeps have no `call`.
            raise TypeError(f"{step!r} has no attempts: only a function or a child takes options")
        if step.is_started or step.is_settled:
            raise TypeError(f"{step!r} has started: call using() before you wait for it")
        if options.get("limits") is not None:
            own = step.request["task"] if hasattr(step, "request") else step.options
            options = {**options, "limits": with_limits(own.get("limits"), options["limits"])}
        plain = checked_options(f"step {step.name!r}", options)
        if step.kind == "function":
            step.options = {**step.options, **plain}
            if not self.replay.rules.has_step_attempts:
                self.replay.backlog.warn(_OPTIONS_WARNING)
        elif hasattr(step, "request"):  # A child that is saved already has none.
            step.request["task"].update(plain)

    @cached_property
    def dependencies(self) -> Sequence[Part]:
        """The steps of the task's dependencies."""
        return tuple(Single(self, DEPENDENCY_PREFIX + id_, "task") for id_ in self._depends_on)

    def step_key(self) -> str:
        """The key of the step whose function is calling."""
        if (step := calling_step(self.replay)) is None:
            raise RuntimeError("context.step_key exists only inside the function of a step")
        key = self.replay.matching.key_of_step(self.context.task_id, step.name)
        for watch in on_step_key.get():
            watch(key)
        return key

    def _allowed(self, name: str) -> str:
        """*name* in the caller's scope, if the caller may begin a function or a child now."""
        name = self.scoped(name)
        for check in step_checks:
            if self.engine is not None and not self.is_in_step and (mistake := check()):
                self.reject(found_mistake(f"the step {name!r} {mistake}"))
        return name

    def _number(self, name: str, prefix: str = "") -> str:
        """Count a use of *name*, and return the step's full name, such as `charge#1`.

        Only a signal's timeout has a *prefix*. Any other new step may react to the failures so
        far, so this also notes that a retry must keep them.
        """
        check_caller(self.replay, name)
        if not isinstance(name, str):
            raise TypeError(f"the first argument must be the step's name, not {short_repr(name)}")
        (check_plain_name if prefix else check_step_name)(name, "a step's name")
        given, name = name, saved_name(name)
        with self.lock:
            if self.replay.unhandled and not prefix and not self.is_harmless():
                self.replay.keep_failures()
            if self.replay.secrets.declared and f"{name}#1" not in self.replay.saved:
                self._check_secrecy(given)
            try:
                numbered = self._branches.number(name, self._branches.current(), prefix)
            except GiveUp as mistake:
                self.reject(mistake)
            if not prefix and name in (renamed := self.replay.matching.renamed):
                new = "gone" if renamed[name] is None else f"now {renamed[name]!r}"
                advice = f"renamed_steps says that it is {new}: give this step another name"
                self.reject(found_mistake(f"the handler uses the step name {name!r}, but {advice}"))
            return numbered

    def _check_secrecy(self, name: str) -> None:
        if mistake := secret_names.mistake_in(name, self, self._branches.names):
            self.reject(mistake)

    def _add(self, step: Single) -> None:
        """Note a new function, child or sleep."""
        if compensates := self.compensation_for(step):
            step.compensates = compensates
            step.is_protected = step.kind != "sleep" or self.shields(step)
        elif self.is_harmless():
            step.is_alert = True
        if self.of_adapters is not None:
            step.follows_agent, step.is_of_agent = True, conditions.are_applied(self)
            step.may_pause = not step.is_of_agent
        with self.lock:
            if step.is_alert or step.is_of_agent or self.replay.record.failures:
                step.suffix = self.suffix_for(step, is_optional=step.is_of_agent)
            try:
                if step.kind != "sleep" and (is_in_use() or self.replay.secrets.key_id):
                    inputs.choose_key(step, self.replay.secrets)
            except EncryptionError as error:
                self.replay.refuse(step, error)
            self.replay.matching.add(step)

    def suffix_for(self, step: Single, *, is_optional: bool) -> str:
        """What a new step saves about the runs that must make it: see `record.py`."""
        if not self.replay.rules.follows_record:
            return ""
        # A replay may not raise an exception that is not saved.
        error = compensation.current().error if step.is_alert else None
        if is_optional or not (error is None or is_saved(error)):
            return OPTIONAL
        return str(self.replay.record.failures or "")

    def compensation_for(self, step: Part) -> str | None:
        """What the caller compensates for with *step*, or `CLEANUP`, or None for an ordinary step.

        `AFTER_FAILURE` means a saved cause, which each replay meets again. `AFTER_EXCEPTION` means
        any other exception, which a replay may not raise.
        """
        replay = self.replay
        # Reading the stack would double a replay's time, so skip it for a step saved as ordinary.
        saved = replay.saved.get(step.name)
        may_clean = replay.rules.protects_cleanup and (saved is None or bool(saved.compensates))
        scope = compensation.current(with_cleanup=may_clean)
        if not (scope.compensates and replay.rules.protects_compensations):
            is_shielded = scope.is_shielded and self.shields(step)
            return CLEANUP if is_shielded or scope.cleanup_frame_id is not None else None
        if isinstance(scope.error, asyncio.CancelledError) and replay.phases.has_shown_cancel:
            return AFTER_EXCEPTION if replay.phases.cancellation == "failed" else AFTER_FAILURE
        is_repeatable = scope.error is not None and is_saved(scope.error)
        return AFTER_FAILURE if is_repeatable else AFTER_EXCEPTION

    def shields(self, step: Part) -> bool:
        """Whether the caller is inside `context.shielded`, and *step* has not begun outside it."""
        if not compensation.current().is_shielded:
            return False
        if not self.replay.rules.protects_cleanup:
            self.replay.backlog.warn(_SHIELD_WARNING)
            return False
        saved = self.replay.saved.get(step.name)
        return saved is None or bool(saved.compensates)

    def is_harmless(self) -> bool:
        """Whether the caller handles an exception inside `compensating(False)`."""
        scope = compensation.current()
        is_declared = scope.error is not None and not scope.compensates
        return is_declared and self.replay.rules.passes_alerts

    def _function(
        self, name: str, work: Any, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> Single:
        step = Single(self, self._number(name), "function", results.of_function(work))
        step.call = (work, args, kwargs)
        binding = arguments.bind(step) if self.replay.rules.binds_variables else None
        self._add(step)
        if binding is not None:
            try:
                arguments.copy(step, binding)
            except GiveUp as mistake:
                self.reject(mistake)
        return step

    def _sleep(self, name: str, duration: object) -> Single:
        step = Single(self, name, "sleep")
        self._add(step)
        if name not in self.replay.saved:
            step.request = sleep_fields(f"step {name!r}", duration)
        return step

    def _child(
        self,
        name: str,
        work: Submittable[..., Any] | Submission[Any],
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
    ) -> Single:
        if any(issubclass(type(arg), Context) for arg in (*args, *kwargs.values())):
            raise TypeError(
                f"step {name!r} is a child task, which gets a context of its own: remove the"
                " context from its arguments"
            )
        if isinstance(work, Handler):
            returns = work.result_type
        elif not isinstance(work, Submission):  # Another `Submittable`: start over with its task.
            tolerance = tolerates_changes.set(not self.replay.rules.refuses_changes)
            try:
                return self._child(name, work.submission(*args, **kwargs), (), {})
            except EncryptionError as error:
                self.reject(NotStarted(f"step {name!r}: {error}"))
            finally:
                tolerates_changes.reset(tolerance)
        elif args or kwargs:
            raise TypeError(f"step {name!r} has a Submission, which takes no further arguments")
        else:
            returns = results.of_annotation(work.returns)
        step = Single(self, self._number(name), "task", returns)
        step.call = (work, args, kwargs)
        self._add(step)
        # A saved child needs no request. While steps are loading, matching may still rename it.
        if step.name not in self.replay.saved or self.replay.phases.steps == "loading":
            tolerance = tolerates_changes.set(not self.replay.rules.refuses_changes)
            try:
                submission = (
                    work._submission_now(args, kwargs) if isinstance(work, Handler) else work
                )
                self._check_forwarding(step.name, submission)
                is_secret = self.replay.secrets.has_values and self.replay.rules.encrypts_untyped
                fields = _child_fields(step.name, submission, is_secret=is_secret)
                step.request, step.request_bytes = fields
            except EncryptionError as error:
                self.replay.refuse(step, error)
            finally:
                tolerates_changes.reset(tolerance)
        return step

    def _check_forwarding(self, name: str, child: Submission[Any]) -> None:
        """Forwarded output is copied as it is, so it must be encrypted if the workflow's is."""
        is_clear = "output" in self.context._reports.not_encrypted_by(child.reports)
        # A submission by name says nothing about its handler.
        if is_clear and child.options.get("forward_output") and child.argument is not None:
            raise TypeError(
                f"step {name!r} forwards the output of {child.type}, which is not Encrypted as the"
                " workflow's is: declare the same output=… for the child"
            )

    def _group(self, kind: type[G], steps: Iterable[Step[Any]]) -> G:
        members = []
        for step in steps:
            if not isinstance(step, Part) or step.workflow is not self:
                call = f"context.{kind.__name__.lower()}"
                raise TypeError(f"{call} takes steps of this context, not {short_repr(step)}")
            if kind is First and step.has_lost:
                mistake = f"step {step.name!r} has lost a race, which cancels it: create a new step"
                self.reject(found_mistake(mistake))
            self.replay.unawaited.pop(step, None)
            members.append(step)
            if len(members) > _MEMBERS_MAX:
                self.reject(found_mistake(_TOO_MANY))
        group = kind(self, members)
        self.replay.unawaited[group] = None
        return group


def _enqueues(work: Any) -> bool:
    """Whether *work* is the method with which a task of Django is enqueued."""
    is_method = type(work) is MethodType and hasattr(type(work.__self__), "submission")
    return is_method and work.__name__ in ("enqueue", "aenqueue")


def checked_options(what: str, options: Object) -> Object:
    """The options of `Step.using` as they are sent. Errors name *what* has them."""
    plain = requested(options)
    for name, value in plain.items():
        if name not in StepOptions.__annotations__:
            allowed = ", ".join(StepOptions.__annotations__)
            hint = suggestion([name], StepOptions.__annotations__)
            raise TypeError(f"{what} has the unknown option {name!r}: it takes {allowed}{hint}")
        try:
            OPTIONS[name].check.read(value)
        except Invalid as invalid:
            path, message = invalid.errors[0]
            raise ValueError(f"{what}, option {name}{path}: {message}") from None
    return plain


def sleep_fields(what: str, duration: object) -> Object:
    """A sleep as it is sent. Errors name *what* has the *duration*."""
    if isinstance(duration, datetime):
        return {"until": timestamps.of_caller(duration)}
    seconds = timestamps.in_seconds(duration)
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        raise TypeError(
            f"{what} needs seconds, a timedelta or a datetime, not {short_repr(duration)}"
        )
    if not seconds <= SECONDS_MAX:  # This is true for NaN too.
        raise ValueError(f"{what} may last {SECONDS_MAX:,} seconds, not {duration!r}")
    return {"sleep": max(seconds, 0)}


def _child_fields(name: str, submission: Submission[Any], *, is_secret: bool) -> tuple[Object, int]:
    for option in _NOT_FOR_CHILDREN:
        if submission.options.get(option) is not None:
            raise ValueError(f"step {name!r} is a child, which cannot have the option {option!r}")
    child = copy(prepared(submission))
    # `before_submit` may add these. With some of them, `body` would encrypt equal values alike.
    options = {key: value for key, value in child.options.items() if key not in _NOT_FOR_CHILDREN}
    options.pop("origin_tenant", None)  # The cluster takes it from the parent.
    child.options = options
    body = child.body()
    del body["id"]
    check_options(body)
    try:
        body["data"], size = kept_with_size(body["data"], LARGE_BYTES_MAX)
    except Exception as error:
        check_data([submission], error)  # Raises a clearer error if the data cannot be sent.
        raise
    if is_secret:
        body = child_data.sealed(body, submission._typed)
        body["data"], size = kept_with_size(body["data"], LARGE_BYTES_MAX)
    return {"task": body}, size
