"""The terms under which archived tasks are indexed, and those that a filter looks up.

A *term* is a text `name=value`. The names of built-in fields begin with a newline, which sets them
apart from the keys of `meta`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.tasks import Task

KEY_PREFIX: Final = "#"  # A *name* is a task's id, or this and the slot of an idempotency key.
_UUID_LENGTH: Final = 36
_VERSION_AT: Final = 14


def is_dated(name: str) -> bool:
    """Whether *name* is a UUIDv7, which begins with its time."""
    return len(name) == _UUID_LENGTH and name[_VERSION_AT] == "7"


def highest_id_at(date_ms: int) -> str:
    """A string that sorts after every UUIDv7 up to this date, and before every later one."""
    time = f"{date_ms % (1 << 48):012x}"
    return f"{time[:8]}-{time[8:]}-8"


def of_tasks(tasks: Iterable[Task]) -> list[str]:
    """The terms by which a search finds any of *tasks*, each once."""
    pairs: dict[tuple[str, str | None], None] = {}
    spec = worker = version = None  # Those of the previous task, whose terms need no repeating.
    for task in tasks:
        extras, run = task.extras, task.run
        if task.spec is not spec:
            spec = task.spec
            pairs["\nschedule", spec.schedule] = pairs["\ntenant", spec.tenant] = None
            for name, value in spec.meta:
                pairs[name, value] = None
        if extras is not None:
            for name, value in extras.meta:
                pairs[name, value] = None
            if extras.key is not None or extras.origin is not None or extras.parent is not None:
                pairs["\nkey", extras.key] = pairs["\norigin", extras.origin] = None
                pairs["\nparent", extras.parent] = None
            if extras.origin_tenant is not None:
                pairs["\ntenant", extras.origin_tenant] = None
        if run is not None and (run.worker_id != worker or run.code_version != version):
            worker, version = run.worker_id, run.code_version
            pairs["\nworker", worker] = pairs["\nversion", version] = None
    return [f"{name}={text}" for name, text in pairs if text is not None]


def of_filter(task_filter: TaskFilter) -> dict[str, str]:
    """The terms that a task must have to match, each with its value."""
    pairs: list[tuple[str, str | None]] = [
        ("\nparent", task_filter.parent), ("\norigin", task_filter.origin),
        ("\nkey", task_filter.key), *task_filter.meta,
        ("\ntenant", task_filter.tenant), ("\nschedule", task_filter.schedule),
        ("\nworker", task_filter.worker_id), ("\nversion", task_filter.code_version),
    ]  # fmt: skip
    return {f"{name}={value}": value for name, value in pairs if value is not None}
