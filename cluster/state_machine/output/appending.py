"""Appends to the output and the logs of tasks.

A batch is never refused for lack of space, because the run's outcome waits for it. The oldest
values are dropped instead.
"""

from __future__ import annotations

from itertools import groupby
from typing import Any, NamedTuple

from quorate.base.values.constants import LOGS_BYTES_MAX, OUTPUT_BYTES_MAX
from quorate.base.values.rule_versions import OUTPUT_FROM
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Refused, too_early
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.output.commands import OFFSET_MAX, Appended, Emit, KeepLogs
from quorate.cluster.state_machine.records import disk_use, sizes
from quorate.cluster.state_machine.records.sources import Source, Sources
from quorate.cluster.state_machine.records.streams import Stream
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import of_task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases
from quorate.cluster.state_machine.workflows.steps import forwarding, step_output


class _NewValues(NamedTuple):
    """The part of a batch that is not stored yet."""

    missing: int  # How many earlier values never arrived.
    values: tuple[bytes, ...]
    sources: list[tuple[Source, int]]  # Each with its number of values, if the stream has sources.


def _describe(command: Emit | KeepLogs) -> dict[str, Any]:
    size = sum(map(len, command.values))
    return {
        "task_id": command.task_id,
        "lease_token": command.lease_token,
        "offset": command.offset,
        "values": f"{len(command.values)} values, {size} bytes",
        "namespace": command.namespace,
    }


@handles(
    Emit,
    code=41,
    since=OUTPUT_FROM,
    traffic=UPKEEP,
    scope=of_task,
    describe=_describe,
    is_signed=False,
)
def emit(state: State, command: Emit) -> Appended | Refused:
    """Store the new values, unless a newer lease has superseded the token."""
    found = _open_run(state, command)
    if isinstance(found, Refused):
        return found
    task, run = found

    output = _output_of(state, run)
    if command.steps or run.steps is not None or forwarding.is_wanted(task):
        step_output.sources_of(state, run, output)  # It creates `output.sources` if necessary.
    batch = _new_values(output, command, run)
    appended = _append(state, output, batch, OUTPUT_BYTES_MAX, quota.left_for_output(state))
    if appended.added:
        state.emit_event("output", task, worker_id=run.worker_id, attempt=run.attempts + 1)
        if output.sources is not None:
            _forward(state, task, output.sources, batch)
    return appended


@handles(
    KeepLogs,
    code=42,
    since=OUTPUT_FROM,
    traffic=UPKEEP,
    scope=of_task,
    describe=_describe,
    is_signed=False,
)
def keep_logs(state: State, command: KeepLogs) -> Appended | Refused:
    """Store the new lines, unless a newer lease has superseded the token."""
    found = _open_run(state, command)
    if isinstance(found, Refused):
        return found
    _, run = found

    if run.logs is None:
        state.bytes_used += sizes.STREAM_BYTES
        run.logs = Stream(command.lease_token)
    elif run.logs.lease_token != command.lease_token:
        # Each lease can add its offset, and snapshots hold only numbers of 64 bits.
        run.logs.dropped = min(run.logs.dropped, OFFSET_MAX)
        run.logs.lease_token, run.logs.start = command.lease_token, run.logs.end
    batch = _new_values(run.logs, command, run)
    return _append(state, run.logs, batch, LOGS_BYTES_MAX, quota.left_for_details(state))


def _open_run(state: State, command: Emit | KeepLogs) -> tuple[Task, TaskRun] | Refused:
    """The task and its run, if an outcome with the command's token would be accepted."""
    if state.machine_version < OUTPUT_FROM:
        return too_early(state.machine_version, "storing output or logs", OUTPUT_FROM)
    task = lookups.named_task(state, command.task_id)
    if task is None:
        return leases.unknown(command.task_id)
    run, token = task.run, command.lease_token
    if run is None or not (leases.is_current(task, token) or run.late_token == token):
        return leases.lost(task, token)
    return task, run


def _output_of(state: State, run: TaskRun) -> Stream:
    """The output of the newest lease, which replaces that of an earlier one."""
    output = step_output.current(run)
    if output is None:
        state.bytes_used += sizes.STREAM_BYTES - sizes.stream_bytes(run.output)
        state.disk.bytes_used -= disk_use.stream_bytes(run.output)
        output = run.output = Stream(run.lease_token or 0)
    return output


def _new_values(stream: Stream, command: Emit | KeepLogs, run: TaskRun) -> _NewValues:
    # Positive if values are missing before the batch, and negative if it repeats stored values.
    gap = stream.start + command.offset - stream.end
    repeated = max(0, -gap)
    values = command.values[repeated:]
    sources = []
    if stream.sources is not None and isinstance(command, Emit):
        position = 0 if run.steps is None else run.steps.ended
        for name, same in groupby(command.steps[repeated:] or (None,) * len(values)):
            source = Source(name, run.deliveries, position if name is None else 0)
            sources.append((source, len(list(same))))
    return _NewValues(max(0, gap), values, sources)


def _append(state: State, stream: Stream, batch: _NewValues, size_max: int, left: int) -> Appended:
    """Append *batch*. The stream may grow by at most *left* bytes, and up to *size_max*."""
    size, dropped, memory, stored = stream.size, stream.dropped, stream.memory, stream.stored
    # Each lease can add its offset, and snapshots hold only numbers of 64 bits.
    first = min(stream.end + batch.missing, max(stream.end, 2 * OFFSET_MAX))
    if first > stream.end:
        stream.skip_to(first)
    if stream.sources is not None:
        for source, count in batch.sources:
            stream.sources.extend(source, first, count)
            first += count
    stream.extend(batch.values)
    stream.trim(min(size_max, size + max(0, left)))
    stream.store_buffer(state.store)
    state.bytes_used += stream.memory - memory
    state.disk.bytes_used += stream.stored - stored
    return Appended(len(batch.values), stream.dropped - dropped)


def _forward(state: State, task: Task, sources: Sources, batch: _NewValues) -> None:
    """Append *batch* to the output of the workflows to which *task* forwards its output."""
    # Each receiver forwards to the next, so `batch` and `sources` are carried from one to the next.
    for receiver in forwarding.receivers(state, task):
        left = quota.left_for_output(state)
        renamed = [(receiver.source_for(sources, source), count) for source, count in batch.sources]
        batch = _NewValues(batch.missing, batch.values, renamed)
        forwarding.before_change(state, receiver.task)
        output = _output_of(state, receiver.run)
        sources, end = step_output.sources_of(state, receiver.run, output), output.end
        _append(state, output, batch, OUTPUT_BYTES_MAX, left)
        output.start += output.end - end  # The offsets of a run count only its own values.
        forwarding.after_change(state, receiver.task)
