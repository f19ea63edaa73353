"""The invariants of output and logs. Both are fields of a `TaskRun`, stored with its task."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.base.values.constants import LOGS_BYTES_MAX, OUTPUT_BYTES_MAX
from quorate.cluster.state_machine.parts import Part
from quorate.cluster.state_machine.records.tasks import TaskRun
from quorate.cluster.state_machine.state import State


def _check(state: State) -> Iterator[str]:
    for task in state.all_tasks():
        run = task.run or TaskRun()
        for name, stream, size_max in (
            ("output", run.output, OUTPUT_BYTES_MAX),
            ("logs", run.logs, LOGS_BYTES_MAX),
        ):
            if stream is not None and stream.size > size_max:
                yield f"task {task.id} has {stream.size} bytes of {name}, the limit is {size_max}"
            if stream is not None and stream.lease_token > (run.lease_token or 0):
                yield f"task {task.id} has {name} of lease {stream.lease_token}, which it never had"


OUTPUT = Part(records=None, sections=(), free=None, check=_check, bytes_used=None)
