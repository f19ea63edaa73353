"""Groups the records of a file into batches of tasks, one per request. It sends nothing."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from quorate.base.values.constants import BATCH_TASKS_MAX
from quorate.base.values.step_values import DEPENDENCIES_MAX
from quorate.cli.commands.output import as_json
from quorate.cli.commands.records import Unreadable, json_records, rows_or_json_records
from quorate.client.submissions import ALL_ARGUMENTS, Submission
from quorate.protocol.wire.encoding import Format, encode
from quorate.protocol.wire.ids import new_id

BATCH_BYTES_MAX = 1 << 20  # The limit for the total size of a batch's tasks.

Task = dict[str, Any]
PlacedTask = tuple[str, Task]  # A task's location in the file (such as `line 3`), and the task.


class Batch(NamedTuple):
    """Tasks to submit in one request, and where each one appears in the input file."""

    tasks: list[Task]
    places: list[str]


def whole_tasks(file: Iterable[bytes]) -> Iterator[PlacedTask]:
    """Yield the tasks of a file in which each record is a request body for `POST /tasks`.

    Raises:
        Unreadable: a record is not a JSON object.
    """
    for place, value, _ in json_records(file):
        if not isinstance(value, dict):
            raise Unreadable(f"{place} is not a JSON object: {as_json(value)[:40]}")
        yield place, value


def tasks_of_type(
    type_: str, file: Iterable[bytes], options: Mapping[str, Any], skipped: Collection[str] = ()
) -> Iterator[PlacedTask]:
    """Yield a task of type *type_* for each record. The record is the task's data.

    Raises:
        Unreadable: the file is neither JSON nor CSV.
    """
    for place, value, _ in rows_or_json_records(file, skipped):
        yield place, task_of(type_, value, options)


def task_of(type_: str, record: Any, options: Mapping[str, Any]) -> Task:
    """Return the request body of a task whose data is *record*."""
    submission = Submission(type_, record, **options)
    if isinstance(record, dict):
        submission.argument = ALL_ARGUMENTS  # The handler gets each column as one argument.
    return submission.body()


def batches(tasks: Iterable[PlacedTask]) -> Iterator[Batch]:
    """Yield each batch as soon as it is full.

    Each task gets an id, so a batch can safely be sent twice.
    """
    batch, size, dependencies = Batch([], []), 0, 0
    for place, task in tasks:
        task.setdefault("id", new_id())
        task_bytes = len(encode(task, Format.MSGPACK))
        depends_on = task.get("depends_on")
        task_dependencies = len(depends_on) if isinstance(depends_on, list) else 0
        is_full = len(batch.tasks) == BATCH_TASKS_MAX or size + task_bytes > BATCH_BYTES_MAX
        if (is_full or dependencies + task_dependencies > DEPENDENCIES_MAX) and batch.tasks:
            yield batch
            batch, size, dependencies = Batch([], []), 0, 0
        batch.tasks.append(task)
        batch.places.append(place)
        size += task_bytes
        dependencies += task_dependencies
    if batch.tasks:
        yield batch
