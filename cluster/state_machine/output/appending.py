"""Appends to the output and the logs of tasks.

A batch is never refused for lack of room, because the run's outcome waits for it. The oldest
values are dropped instead.
"""

from __future__ import annotations

from itertools import groupby
from typing import Any

from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Refused, too_early
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.output.commands import (
    LOGS_BYTES_MAX,
    OFFSET_MAX,
    OUTPUT_BYTES_MAX,
    Appended,
    Emit,
    KeepLogs,
)
from quorate.cluster.state_machine.records import disk_use, sizes
from quorate.cluster.state_machine.records.sources import Source, Sources
from quorate.cluster.state_machine.records.streams import Stream
from quorate.cluster.state_machine.records.tasks import Run, Task
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.rule_versions import OUTPUT_FROM
from quorate.cluster.state_machine.scope import of_task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases, step_output


def _described(command: Emit | KeepLogs) -> dict[str, Any]:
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
    describe=_described,
    is_signed=False,
)
def emit(state: State, command: Emit) -> Appended | Refused:
    """Store the new values, unless a newer lease has superseded the token."""
    found = _open_run(state, command)
    if isinstance(found, Refused):
        return found
    task, run = found

    if run.output is None or run.output.lease_token != command.lease_token:
        state.bytes_used += sizes.STREAM_BYTES - sizes.stream_bytes(run.output)
        state.disk.bytes_used -= disk_use.stream_bytes(run.output)
        run.output = Stream(command.lease_token)
    if command.steps or run.steps is not None:
        step_output.sources_of(state, run, run.output)
    appended = _append(
        state, run.output, command, OUTPUT_BYTES_MAX, quota.left_for_output(state), run
    )
    if appended.added:
        state.happened("output", task, worker_id=run.worker_id, attempt=run.attempts + 1)
    return appended


@handles(
    KeepLogs,
    code=42,
    since=OUTPUT_FROM,
    traffic=UPKEEP,
    scope=of_task,
    describe=_described,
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
    return _append(state, run.logs, command, LOGS_BYTES_MAX, quota.left_for_details(state), run)


def _open_run(state: State, command: Emit | KeepLogs) -> tuple[Task, Run] | Refused:
    """The task and its run, if an outcome with the command's token would be accepted."""
    if state.machine_version < OUTPUT_FROM:
        return too_early(state.machine_version, "storing output or logs", OUTPUT_FROM)
    task = lookups.named_task(state, command.namespace, command.task_id)
    if task is None:
        return leases.unknown(command.task_id)
    run, token = task.run, command.lease_token
    if run is None or not (leases.is_current(task, token) or run.late_token == token):
        return leases.lost(task, token)
    return task, run


def _append(
    state: State, stream: Stream, command: Emit | KeepLogs, size_max: int, left: int, run: Run
) -> Appended:
    """Append what is new. The stream may grow by *left* bytes, and up to *size_max*."""
    size, dropped, memory, stored = stream.size, stream.dropped, stream.memory, stream.stored
    # Each lease can add its offset, and snapshots hold only numbers of 64 bits.
    first = min(stream.start + command.offset, max(stream.end, 2 * OFFSET_MAX))
    if first > stream.end:
        stream.skip_to(first)
    new = command.values[stream.end - first :]
    if stream.sources is not None and isinstance(command, Emit):
        names = command.steps[stream.end - first :] or (None,) * len(new)
        _note_sources(stream.sources, run, stream.end, names)
    stream.extend(new)
    stream.trim(min(size_max, size + max(0, left)))
    stream.store_buffer(state.store)
    state.bytes_used += stream.memory - memory
    state.disk.bytes_used += stream.stored - stored
    return Appended(len(new), stream.dropped - dropped)


def _note_sources(sources: Sources, run: Run, first: int, names: tuple[str | None, ...]) -> None:
    position = 0 if run.steps is None else run.steps.ended
    for name, same in groupby(names):
        count = len(list(same))
        sources.extend(Source(name, run.deliveries, position if name is None else 0), first, count)
        first += count
