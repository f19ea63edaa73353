"""Decorators that add Quorate's options and schedules to a Django task.

They work with every backend, and with Django 6.0, whose `@task` takes no further options.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields, replace
from typing import TYPE_CHECKING, Any, TypeVar, Unpack, cast

from django.conf import settings

from quorate.client.submissions import without_none
from quorate.django.backend import check_arguments
from quorate.django.interface import Task
from quorate.django.task import OPTIONS, QuorateTask, as_stored
from quorate.runtime.mistakes import suggestion
from quorate.worker.handler import Handler, MatchSteps

if TYPE_CHECKING:
    from quorate.client.schedules import ScheduleOptions

T = TypeVar("T", bound="Task[..., Any]")


def options(
    *,
    process: bool | None = None,
    new_thread: bool | None = None,
    keep_thread: bool | None = None,
    match_steps: MatchSteps | None = None,
    former_names: Sequence[str] | None = None,
    renamed_steps: Mapping[str, str | None] | None = None,
    output: object = None,
    progress: object = None,
    checkpoint: object = None,
    require_encryption: bool | None = None,
    **given: Any,
) -> Callable[[T], T]:
    """Give a task options that only Quorate has, such as `timeout`. Write it above `@task`.

    With *process*, a plain task runs in a process of its own, which is killed at its `timeout`.
    The other named parameters are as in `quorate.task`.

    Raises:
        TypeError: an option is unknown.
        InvalidTask: a value is invalid.
    """
    definition: dict[str, Any] = {
        "process": process,
        "new_thread": new_thread,
        "keep_thread": keep_thread,
        "match_steps": match_steps,
        "former_names": former_names,
        "renamed_steps": renamed_steps,
        "output": output,
        "progress": progress,
        "checkpoint": checkpoint,
        "require_encryption": require_encryption,
    }
    if unknown := given.keys() - OPTIONS:
        known = sorted({*OPTIONS, *definition})
        raise TypeError(
            f"{min(unknown)} is not an option; the options are: {', '.join(known)}"
            + suggestion([min(unknown)], known)
        )

    def decorate(task: T) -> T:
        converted = _as_quorate_task(task, "options")
        return cast("T", replace(converted, **without_none({**definition, **given})))

    return decorate


def schedule(
    cron: str | Sequence[str] | None = None,
    /,
    *,
    name: str | None = None,
    arguments: Mapping[str, Any] | None = None,
    **timing: Unpack[ScheduleOptions],
) -> Callable[[T], T]:
    """`quorate.schedule` for a Django task. The project's workers create the schedule.

    A cron expression is in the project's `TIME_ZONE`, unless you give a `timezone`.

    Raises:
        ValueError: the name or the value of an option is invalid.
        TypeError: an option is missing or unknown, or the task does not accept the arguments.
    """
    from quorate.worker import schedules  # noqa: PLC0415 - Few projects need it.

    kwargs = as_stored("@schedule", arguments or {})
    is_unzoned = bool(cron or timing.get("cron")) and timing.get("timezone") is None
    if is_unzoned and settings.TIME_ZONE not in (None, "UTC"):
        timing["timezone"] = settings.TIME_ZONE
    add = schedules.schedule(cron, name=name, arguments={"args": [], "kwargs": kwargs}, **timing)

    def decorate(task: T) -> T:
        converted = _as_quorate_task(task, "schedule")
        check_arguments(task, (), kwargs)
        handler: Handler[..., Any] = Handler(task.module_path, _handler_stub, {})
        handler.schedules = converted.schedules
        entries = add(handler).schedules
        unzoned = (*converted._unzoned, entries[-1].name) if is_unzoned else converted._unzoned
        return cast("T", replace(converted, schedules=entries, _unzoned=unzoned))

    return decorate


def _handler_stub(_context: object, args: Any, kwargs: Any) -> None:
    """A placeholder with the signature of a Django task's handler."""


def _as_quorate_task(task: object, decorator: str) -> QuorateTask:
    """Return *task* as a `QuorateTask`. Another backend makes tasks of another class."""
    if not isinstance(task, Task):
        raise TypeError(f"{task!r} is not a Django task: write @{decorator} above @task")
    if isinstance(task, QuorateTask):
        return task
    return QuorateTask(**{field.name: getattr(task, field.name) for field in fields(Task)})
