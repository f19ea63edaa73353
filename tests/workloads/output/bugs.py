"""Planted bugs in the output and the logs of tasks."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import (
    constant,
    planted,
    replace,
    replace_entry,
    wrap,
    wrap_command,
)
from quorate.cluster.state_machine.handlers import QUERIES
from quorate.cluster.state_machine.output import appending
from quorate.cluster.state_machine.output.commands import Emit, KeepLogs
from quorate.cluster.state_machine.output.queries import GetOutput, OutputPage
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.streams import Stream
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.tasks import leases, part

PROFILE = "streamed"


@planted("batches-stored-twice", removes="a repeated batch is stored once", profile=PROFILE)
def _batches_stored_twice(stack: ExitStack) -> None:
    _change_offsets(stack, max)


@planted("output-gaps-hidden", removes="values that never came count as dropped", profile=PROFILE)
def _output_gaps_hidden(stack: ExitStack) -> None:
    _change_offsets(stack, min)


@planted("late-output-refused", removes="a run whose result would count can emit", profile=PROFILE)
def _late_output_refused(stack: ExitStack) -> None:
    def open_run(original: Any, state: Any, command: Any) -> Any:
        task = state.task(command.task_id)
        if task is not None and not leases.is_current(task, command.lease_token):
            return leases.lost(task, command.lease_token)
        return original(state, command)

    wrap(stack, appending, "_open_run", open_run)


@planted("runs-mixed", removes="a new run replaces the output", profile=PROFILE)
def _runs_mixed(stack: ExitStack) -> None:
    def go_on(stream: Stream, token: int) -> None:
        stream.lease_token, stream.start = token, stream.end

    _before_first_batch(stack, Emit, "output", go_on)


@planted("earlier-logs-lost", removes="a task keeps the logs of all its runs", profile=PROFILE)
def _earlier_logs_lost(stack: ExitStack) -> None:
    _before_first_batch(stack, KeepLogs, "logs", lambda stream, _token: stream.trim(0))


@planted("streams-unbounded", removes="output and logs have size limits", profile=PROFILE)
def _streams_unbounded(stack: ExitStack) -> None:
    replace(stack, appending, "LOGS_BYTES_MAX", lambda limit: 100 * limit)


@planted("output-not-counted", removes="output counts as a task's memory", profile=PROFILE)
def _output_not_counted(stack: ExitStack) -> None:
    replace(stack, sizes, "stream_bytes", constant(0))


@planted("output-lost-in-snapshots", removes="snapshots have output and logs", profile=PROFILE)
def _output_lost_in_snapshots(stack: ExitStack) -> None:
    replace(stack, part, "stream_of_values", constant(None))


@planted("restarts-hidden", removes="a reader learns of a new run", profile=PROFILE)
def _restarts_hidden(stack: ExitStack) -> None:
    _change_pages(stack, lambda page, _task: page._replace(is_restarted=False))


@planted("output-ends-early", removes="only the last page has a final status", profile=PROFILE)
def _output_ends_early(stack: ExitStack) -> None:
    _change_pages(stack, lambda page, task: page._replace(status=task.status))


def _change_offsets(stack: ExitStack, choose: Callable[[int, int], int]) -> None:
    """Let *choose* pick the batch's own offset, or the number of values that its run has stored."""

    def new_values(original: Any, stream: Stream, command: Any, run: Any) -> Any:
        offset = choose(command.offset, stream.end - stream.start)
        return original(stream, dataclasses.replace(command, offset=offset), run)

    wrap(stack, appending, "_new_values", new_values)


def _before_first_batch(
    stack: ExitStack, kind: type[Any], name: str, change: Callable[[Stream, int], None]
) -> None:
    """Call *change* with the stream *name* of an earlier run, and the token of the new run."""

    def handle(original: Any, state: Any, command: Any) -> Any:
        task, token = state.task(command.task_id), command.lease_token
        if task is not None and leases.is_current(task, token):
            stream = getattr(task.run, name)
            if stream is not None and stream.lease_token != token:
                state.bytes_used -= stream.size
                change(stream, token)
                state.bytes_used += stream.size
        return original(state, command)

    wrap_command(stack, kind, handle)


def _change_pages(stack: ExitStack, change: Callable[[OutputPage, Task], OutputPage]) -> None:
    def make(declared: Any) -> Any:
        def handle(state: Any, query: GetOutput) -> OutputPage | None:
            page = declared.handler(state, query)
            return page and change(page, state.task(query.task_id))

        return declared._replace(handler=handle)

    replace_entry(stack, QUERIES, GetOutput, make)
