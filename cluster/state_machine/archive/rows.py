"""A task as a row of the archive. Every node must write the same bytes.

A task that is read from a row is a copy that belongs to no state. Do not change it, except through
`tasks/restoring.py`.
"""

from __future__ import annotations

from functools import lru_cache
from operator import attrgetter
from typing import Any, Final

import msgspec

from quorate.base.values.new_task import (
    Extras,
    TaskSpec,
    values_of_extras,
    values_of_spec,
)
from quorate.base.values.payloads import Stored
from quorate.cluster.state_machine import event_history, packing
from quorate.cluster.state_machine.archive.records import TaskClass
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.packing import Packer
from quorate.cluster.state_machine.records import disk_use, step_rows
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.steps import Steps
from quorate.cluster.state_machine.records.streams import stream_of_values, values_of_stream
from quorate.cluster.state_machine.records.tables import Tables
from quorate.cluster.state_machine.records.tasks import (
    EntryStamp,
    SharedSpec,
    Task,
    blank_run,
    blank_task,
)

# A row has the fields that `pack` names, and these, which most tasks leave at their defaults. A
# test checks that no field is left out.
RARE_OF_TASK: Final = ("run_at_ms", "expires_at_ms", "is_dated", "is_past_date")
RARE_OF_RUN: Final = (
    "attempts", "error", "exceptions", "killed", "cancel_requested", "progress",
    "progress_content_type", "is_suspect", "unstarted_by", "losses", "suspects_max",
    "killed_in_company", "witness_of", "stepped_at_ms",
)  # fmt: skip
_rare_of_task: Final[Any] = attrgetter(*RARE_OF_TASK)
_rare_of_run: Final[Any] = attrgetter(*RARE_OF_RUN)
_RARE_DEFAULTS: Final[Any] = ((None, None, False, False), _rare_of_run(blank_run()))
_STATUSES: Final = {status.value: status for status in TaskStatus}
_NO_TABLES: Final = Tables()
_SHORT_BYTES: Final = 2_048  # `shortened` leaves a row of up to this size as it is.
_ERROR_CHARACTERS_MAX: Final = 4_096  # A dependant keeps no more.


def pack_spec(spec: TaskSpec) -> bytes:
    """The part of a row that many tasks have in common."""
    return msgspec.msgpack.encode(values_of_spec(spec))


def pack(packer: Packer, task: Task, packed_spec: bytes) -> bytes:
    """The row of an ended task."""
    run = task.run
    assert run is not None, "an ended task must have a Run record"
    rare: Any = (_rare_of_task(task), _rare_of_run(run))
    # Later versions added three values. Unset ones at the end are left out, so that a row without
    # them has the same bytes as under version 4.
    if run.kept_until_ms:
        rare = (*rare, run.is_kept, run.other_code_was_cut_off, run.kept_until_ms)
    elif run.other_code_was_cut_off:
        rare = (*rare, run.is_kept, run.other_code_was_cut_off)
    elif run.is_kept:
        rare = (*rare, run.is_kept)
    return packer.pack(
        (
            task.id, packed_spec, task.status, task.payload, task.created.plain, task.number,
            task.sort_key, values_of_extras(task.extras),
            run.worker_id, run.lease_token, run.accepted_token, run.deliveries, run.code_version,
            run.started_at_ms, run.finished_at_ms, run.leased_at_ms,
            run.result, run.result_content_type, run.timeline,
            None if rare == _RARE_DEFAULTS else rare,
            values_of_stream(run.output), values_of_stream(run.logs),
            None if run.steps is None else _values_of_steps(run.steps),
        )
    )  # fmt: skip


def bodies_of(task: Task) -> list[Stored]:
    """The stored bodies to which a task refers, whether or not it has ended."""
    packer = Packer()
    if task.run is None:
        packer.pack(task.payload)
    else:
        pack(packer, task, b"")
    return packer.seen


def unpack(row: bytes) -> Task:
    """The inverse of `pack`."""
    values = packing.unpack(row)
    task = blank_task(values[0], values[3], _spec(values[1]), EntryStamp(*values[4]), values[5])
    task.status, task.sort_key = _STATUSES[values[2]], values[6]
    task.extras = None if values[7] is None else Extras.of_plain(values[7])
    run = task.run = blank_run()
    run.worker_id, run.lease_token, run.accepted_token, run.deliveries = values[8:12]
    run.code_version, run.started_at_ms, run.finished_at_ms, run.leased_at_ms = values[12:16]
    run.result, run.result_content_type, run.timeline, rare, output, logs, steps = values[16:]
    if rare is not None:
        for name, value in zip(RARE_OF_TASK, rare[0], strict=True):
            setattr(task, name, value)
        for name, value in zip(RARE_OF_RUN, rare[1], strict=True):
            setattr(run, name, value)
        # `pack` leaves out the last three values if they are not set.
        run.is_kept = rare[2] if rare[2:] else False
        run.other_code_was_cut_off = rare[3] if rare[3:] else False
        run.kept_until_ms = rare[4] if rare[4:] else 0
    run.output, run.logs = stream_of_values(output), stream_of_values(logs)
    run.steps = None if steps is None else _steps_of_values(steps)
    return task


def start_of(name: str) -> bytes:
    """What follows the array's header in the row of the task or key with this id or slot."""
    return msgspec.msgpack.encode(name)


def label_of(row: bytes) -> tuple[str, TaskClass, str | None]:
    """The id, class and schedule of a task. This is quicker than `unpack`."""
    values = msgspec.msgpack.decode(row)
    spec = _spec(values[1])
    return values[0], task_class(spec.queue, spec.type, values[2], spec.is_child), spec.schedule


def shortened(row: bytes) -> bytes:
    """*row* with only what a repeated submission or a dependant needs of it."""
    if len(row) <= _SHORT_BYTES:
        return row
    task = unpack(row)
    run = task.run
    assert run is not None, "an ended task must have a Run record"
    run.output = run.logs = run.steps = run.progress = None
    run.timeline = event_history.EMPTY
    run.error = run.error and run.error[:_ERROR_CHARACTERS_MAX]
    return pack(Packer(), task, pack_spec(task.spec.plain))


@lru_cache(maxsize=16_384)
def task_class(queue: str, type_: str, status: str, is_child: bool) -> TaskClass:
    """The class with these values. The summaries of all blocks share it."""
    return TaskClass(queue, type_, _STATUSES[status], is_child)


def class_of(task: Task) -> TaskClass:
    """The class of an ended task."""
    return task_class(task.spec.queue, task.spec.type, task.status, task.spec.is_child)


@lru_cache(maxsize=1_024)
def _spec(packed: bytes) -> SharedSpec:
    plain = TaskSpec.of_plain(packing.unpack(packed))
    return SharedSpec(plain, _NO_TABLES, _queue(plain.queue))


@lru_cache(maxsize=256)
def _queue(name: str) -> Queue:
    """Cached separately: a queue is the costly part of a spec, and many specs share one."""
    return Queue(name, _NO_TABLES.queues.turns)


def _values_of_steps(steps: Steps) -> list[tuple[Any, ...]]:
    rows = [step_rows.row_of(step, step.outcome) for step in steps.by_name.values()]
    return [step_rows.head_of(steps), *rows]


def _steps_of_values(values: tuple[Any, ...]) -> Steps:
    steps = step_rows.of_head(values[0])
    for row in values[1:]:
        step = step_rows.of_row(row)
        step_rows.put(steps, step)
        steps.stored += disk_use.step_bytes(step)
    return steps
