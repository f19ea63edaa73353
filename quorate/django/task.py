"""A Django task with Quorate's additional options, and its conversion to a submission."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import lru_cache
from typing import Any, Literal, Self, cast, get_args
from uuid import UUID

from django.utils import timezone

from quorate.base.values.constants import PARAMETERS_ENTRY
from quorate.base.values.new_task import DEFAULT_ATTEMPTS_META, PRIORITY_NORMAL
from quorate.client.current_run import begin_effect
from quorate.client.declarations import LimitUnits, with_limits
from quorate.client.submissions import (
    ALL_ARGUMENTS,
    Backoff,
    HasId,
    HasType,
    Notify,
    Submission,
    SubmitOptions,
    requested,
    without_none,
)
from quorate.conversion.annotations import Annotation
from quorate.conversion.encryption.envelopes import ARGUMENT
from quorate.conversion.reports import UNDECLARED, Report, ReportTypes
from quorate.conversion.shapes.losses import Loss
from quorate.conversion.values import from_text, to_text
from quorate.django.encryption import of_arguments, of_result, typed_fields
from quorate.django.interface import InvalidTask, Task
from quorate.django.json_values import as_json
from quorate.protocol.validation.fields import Shape
from quorate.protocol.validation.task_options import OF_TYPE, OF_USERS
from quorate.protocol.wire.timestamps import Duration, PointInTime
from quorate.runtime import once
from quorate.runtime.mistakes import suggestion, warn

# Django has its own fields for these, and its backends choose the origin.
_NOT_OFFERED = {"queue", "priority", "delay", "run_at", "origin"}
OPTIONS = {option.name for option in OF_USERS} - _NOT_OFFERED
BACKEND_OPTIONS = {option.name for option in OF_TYPE} - _NOT_OFFERED  # Defaults for all tasks.
# A task's definition may have an option that needs another, which only `using` adds.
_DEFINITION = Shape("DjangoTask", *OF_USERS)
PRIORITY_ENTRY = "django_priority"  # The `meta` key that stores the original Django priority.

_UNEVALUATED: dict[str, Any] = {}  # An annotation may use a name that only type checkers import.
if sys.version_info >= (3, 14):
    from annotationlib import Format

    _UNEVALUATED["annotation_format"] = Format.FORWARDREF

_warned: set[str] = set()  # The tasks for which `_warn_of_keys` has warned.


# `make reference` writes the first block of fields from the table in `task_options.py`.
@dataclass(frozen=True, slots=True, kw_only=True)
class QuorateTask(Task):  # type: ignore[type-arg]  # Django's own class has no parameters.
    """A Django task. An option that is None gets the backend's or the cluster's default."""

    id: str | None = None
    max_attempts: int | None = None
    backoff: Backoff | None = field(default=None, hash=False)
    timeout: Duration | None = None
    ttl: Duration | None = None
    retention: Duration | None = None
    requires: Sequence[str] | None = field(default=None, hash=False)
    meta: Mapping[str, str] | None = field(default=None, hash=False)
    idempotency_key: str | int | None = None
    key: str | int | None = None
    key_on_failure: Literal["continue", "hold"] | None = None
    tenant: str | int | None = None
    limits: LimitUnits | None = field(default=None, hash=False)
    unique: Literal["waiting", "unfinished"] | Duration | None = None
    unique_key: str | int | None = None
    debounce: Duration | None = None
    debounce_max: Duration | None = None
    debounce_version: int | None = None
    debounce_at: PointInTime | None = None
    depends_on: Sequence[str | HasId] | None = field(default=None, hash=False)
    on_dependency: Literal["cancel", "run"] | None = None
    notify: Notify | HasType | str | None = field(default=None, hash=False)

    # These belong to the task's definition, where the worker and `quorate_apply` read them.
    process: bool = False
    new_thread: bool = False
    keep_thread: bool = False
    match_steps: Literal["inputs", "number"] | None = None
    former_names: Sequence[str] = field(default=(), hash=False)
    renamed_steps: Mapping[str, str | None] = field(default_factory=dict, hash=False)
    output: object = field(default=None, hash=False)
    progress: object = field(default=None, hash=False)
    checkpoint: object = field(default=None, hash=False)
    require_encryption: bool | None = None
    schedules: tuple[Any, ...] = field(default=(), hash=False, repr=False)
    _unzoned: tuple[str, ...] = field(default=(), repr=False)  # Schedules that got `TIME_ZONE`.
    _chosen: tuple[str, ...] = field(default=(), compare=False, repr=False)  # Set by `using`.

    def using(self, *, run_after: datetime | timedelta | None = None, **options: Any) -> Self:
        """Return a copy with the given options changed, which may be Django's or Quorate's."""
        if unknown := options.keys() - OPTIONS - {"priority", "queue_name", "backend"}:
            raise TypeError(_mistake_of_using(min(unknown)))
        if isinstance(options.get("id"), UUID):
            options["id"] = str(options["id"])
        if isinstance(run_after, timedelta):
            run_after = timezone.now() + run_after
        changes = without_none({"run_after": run_after, **options})
        if "limits" in changes:
            own = self.get_backend().options.get("limits") if self.limits is None else self.limits
            changes["limits"] = with_limits(own, changes["limits"])
        return replace(self, **changes, _chosen=tuple({*self._chosen, *changes}))

    def call(self, *args: Any, **kwargs: Any) -> Any:
        """Run the function here. In a workflow, that belongs into a step, like `enqueue`."""
        self._begin_call()
        return Task.call(self, *args, **kwargs)

    async def acall(self, *args: Any, **kwargs: Any) -> Any:
        """Like `call`, for async code."""
        self._begin_call()
        return await Task.acall(self, *args, **kwargs)

    def _begin_call(self) -> None:
        if not self.takes_context:  # With its caller's context, it may make steps.
            begin_effect("call", self.module_path)

    @property
    def reports(self) -> ReportTypes:
        """The types of the output, the progress and the checkpoint, for `Client.handle`."""
        hints = {kind: hint for kind in get_args(Report) if (hint := getattr(self, kind))}
        return ReportTypes.of(self.module_path, self.func, hints) if hints else UNDECLARED

    @property
    def returns(self) -> Annotation:
        """The type of the result, for `Client.handle`."""
        return of_result(self)

    def submission(self, /, *args: Any, **kwargs: Any) -> Submission[Any]:
        """Return what `enqueue` would submit. `context.step` uses it to run the task as a child."""
        backend: Any = self.get_backend()
        if not hasattr(backend, "submission_of"):
            raise InvalidTask(f"{self.module_path}: a child task needs a QuorateBackend")
        return cast("Submission[Any]", backend.submission_of(self, args, kwargs))

    def __quorate_handler__(self) -> Any:
        from quorate.django.handlers import handler_of  # noqa: PLC0415 - It imports this module.

        return handler_of(self, cast("Any", self.get_backend()))


def _mistake_of_using(name: str) -> str:
    if name in QuorateTask.__dataclass_fields__:
        return f"{name} belongs to the task's definition: set it there, with @options or @task"
    in_django = {"delay": "run_after", "run_at": "run_after", "queue": "queue_name"}
    hint = f": write {in_django[name]}" if name in in_django else suggestion([name], OPTIONS)
    return f"`using` has no option {name}{hint}"


def options_of(task: Task[..., Any], defaults: Mapping[str, Any]) -> SubmitOptions:
    """Convert the options of *task* to Quorate options. *defaults* come from the backend."""
    # A task that was defined for another backend does not have these attributes.
    task_options = {name: getattr(task, name, None) for name in OPTIONS}
    options = {
        **{name: value for name, value in defaults.items() if name in BACKEND_OPTIONS},
        **{name: value for name, value in task_options.items() if value is not None},
        "queue": task.queue_name,
        "priority": as_quorate_priority(task.priority),
    }
    if task_options["max_attempts"] is None and (attempts := defaults.get("max_attempts")):
        options["meta"] = {**(options.get("meta") or {}), DEFAULT_ATTEMPTS_META: str(attempts)}
    if "notify" in options:
        options["notify"] = _with_paths(options["notify"])
    return cast("SubmitOptions", options)


def _with_paths(notify: object) -> object:
    """Replace a Django task by its type, which is not its `name`."""
    if isinstance(notify, Mapping):
        return {name: _with_paths(value) for name, value in notify.items()}
    return notify.module_path if isinstance(notify, Task) else notify


def mistakes_in(options: Mapping[str, Any]) -> list[str]:
    """Return a message for each invalid option. *options* uses Quorate's option names."""
    return [f"{name} {message}" for name, message in _DEFINITION.read(requested(options)).errors]


def as_stored(owner: str, arguments: Mapping[str, Any]) -> Any:
    """Return *arguments* as a backend that stores JSON reads them back, with strings as keys.

    Raises:
        TypeError, ValueError: they are not JSON, or the cluster cannot store them.
    """
    try:
        normalized = as_json(arguments)
        stored = from_text(to_text(normalized))
    except Loss as loss:
        reason = loss.described(is_secret=False)
        raise TypeError(f"{owner}: the arguments cannot be sent: {reason}") from None
    except TypeError as error:
        raise TypeError(
            f"{owner}: the arguments cannot be sent: {error}. Django's tasks take only JSON's"
            " types, whatever their annotations: send a str, an id or a list, and convert it back"
            " in the task"
        ) from error
    except (ValueError, OverflowError) as error:
        raise ValueError(f"{owner}: the arguments cannot be sent: {error}") from error
    if stored != normalized:
        _warn_of_keys(owner)
    return stored


def _warn_of_keys(owner: str) -> None:
    """Warn once for each *owner* that JSON has turned keys into strings, its only change here."""
    if owner in _warned:
        return
    warn(
        f"the parameters of {owner!r}: a dict's keys arrive as str. Convert them with str(…), or"
        " send a list of pairs"
    )
    once.mark(_warned, owner)  # Only now, because the warning may be raised as an error.


def submission_of(
    task: Task[..., Any], data: dict[str, Any], defaults: Mapping[str, Any]
) -> Submission[Any]:
    """Return the submission of *task* with the arguments in *data*."""
    options = options_of(task, defaults)
    chosen = getattr(task, "_chosen", ())
    implicit = {name: value for name, value in options.items() if name not in chosen}
    if attempts := (options.get("meta") or {}).get(DEFAULT_ATTEMPTS_META):
        implicit[f"meta.{DEFAULT_ATTEMPTS_META}"] = attempts
    if task.priority:
        options["meta"] = {**(options.get("meta") or {}), PRIORITY_ENTRY: str(int(task.priority))}
        if "priority" in implicit:
            implicit[f"meta.{PRIORITY_ENTRY}"] = str(int(task.priority))
    if names := ",".join(_positional_names(task.func)[task.takes_context :][: len(data["args"])]):
        options["meta"] = {**(options.get("meta") or {}), PARAMETERS_ENTRY: names}
        implicit[f"meta.{PARAMETERS_ENTRY}"] = names
    if task.run_after is not None:
        is_aware = timezone.is_aware(task.run_after)
        options["run_at"] = task.run_after if is_aware else timezone.make_aware(task.run_after)
    if (annotation := of_arguments(task)).is_encrypted:
        data = {name: annotation.encrypted(value) for name, value in data.items()}
        data[ARGUMENT] = ALL_ARGUMENTS
    submission = Submission(task.module_path, **options)
    submission.data, submission._implicit = data, implicit
    submission._typed = typed_fields(task.func, takes_context=task.takes_context)
    submission.returns, submission.reports = of_result(task), getattr(task, "reports", UNDECLARED)
    submission.argument = ALL_ARGUMENTS  # `enqueue` has already validated the arguments.
    return submission


@lru_cache(maxsize=4_096)
def signature_of(function: Callable[..., Any]) -> inspect.Signature:
    """The outermost signature: a decorator may take other arguments than the function inside."""
    return inspect.signature(function, follow_wrapped=False, **_UNEVALUATED)


@lru_cache(maxsize=4_096)
def _positional_names(function: Callable[..., Any]) -> tuple[str, ...]:
    parameters = signature_of(function).parameters.values()
    if all(each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD) for each in parameters):
        parameters = signature_of(inspect.unwrap(function)).parameters.values()
    return tuple(each.name for each in parameters if each.kind < each.VAR_POSITIONAL)


def as_quorate_priority(priority: int) -> int:
    """Convert one of Django's 201 priorities to one of Quorate's ten, preserving their order.

    Quorate has five levels above the default and four below, so each covers 20 or 25 of Django's.

    Neighbouring priorities may become equal, but a positive priority always comes before the
    default of 0, and a negative one after it.
    """
    if priority > 0:
        return PRIORITY_NORMAL + 1 + (int(priority) - 1) // 20
    if priority < 0:
        return PRIORITY_NORMAL - 1 - (-int(priority) - 1) // 25
    return PRIORITY_NORMAL
