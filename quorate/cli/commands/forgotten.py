"""Asks a cluster which missing tasks of a backup it may have finished and removed."""

from __future__ import annotations

from itertools import islice

import msgspec

from quorate.client.client import Client
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.resubmitting.exporting import RECORDS_MAX
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks.forgetting import MissingTask

_SKEW_MS = 10_000  # By how much the clocks of two clusters may differ.


async def find_forgotten(
    client: Client, source: State, tasks: list[Task], *, is_same_cluster: bool
) -> set[str]:
    """The ids of those *tasks* that may have ended in the cluster.

    Call it after the cluster has reported the tasks as unknown. It may remove one at any time.
    """

    def since_ms(task: Task) -> int:
        if is_same_cluster:
            return source.now.wall_ms
        # Both clusters may have had the task at once, so it may have ended before the backup.
        return calendar.date_ms(source, task.created.wall_ms) - _SKEW_MS

    rest = (MissingTask(task.id, since_ms(task), task.spec.policy.retention_ms) for task in tasks)
    ids: set[str] = set()
    while batch := list(islice(rest, RECORDS_MAX)):
        body = {"tasks": msgspec.msgpack.encode(batch), "dates": not is_same_cluster}
        ids.update((await client.call("find_forgotten", body))["task_ids"])
    return ids
