"""Planted bugs in the disk quota."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap, wrap_command
from quorate.cluster.replication.disk_quotas import DiskQuotas
from quorate.cluster.state_machine.memory import disk_quota, notification_space, quota
from quorate.cluster.state_machine.records import disk_use
from quorate.cluster.state_machine.records.disk_use import DiskUse
from quorate.cluster.state_machine.records.sizes import UNBOUNDED_BYTES
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks.commands import Complete
from tests.workloads.skipped_sections import skip_sections

PROFILE = "small-quotas"


@planted("quotas-kept-secret", removes="each member's disk quota is replicated", profile=PROFILE)
def _quotas_kept_secret(stack: ExitStack) -> None:
    replace(stack, DiskQuotas, "poll", constant(None))


@planted("largest-quota-applies", removes="the smallest disk quota applies", profile=PROFILE)
def _largest_quota_applies(stack: ExitStack) -> None:
    def set_quota(original: Any, self: DiskUse, node: str, bytes_max: int | None) -> None:
        original(self, node, bytes_max)
        self.capacity = max(map(disk_use.capacity_of, self.quotas.values()), default=self.capacity)

    wrap(stack, DiskUse, "set_quota", set_quota)


@planted("quotas-lost-in-snapshots", removes="a snapshot holds the disk quotas", profile=PROFILE)
def _quotas_lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "disk_quotas")


@planted("steps-not-counted", removes="every stored body is counted", profile=PROFILE)
def _steps_not_counted(stack: ExitStack) -> None:
    replace(stack, DiskUse, "count_step", constant(None))


@planted("history-fills-the-disk", removes="history makes room on the disk", profile=PROFILE)
def _history_fills_the_disk(stack: ExitStack) -> None:
    replace(stack, disk_quota, "next_evicted", constant(None))


@planted("history-refuses-tasks", removes="history goes before submissions", profile=PROFILE)
def _history_refuses_tasks(stack: ExitStack) -> None:
    replace(stack, disk_quota, "unended", lambda _: disk_quota.used)


@planted("modest-queues-evicted", removes="the largest history is evicted first", profile=PROFILE)
def _modest_queues_evicted(stack: ExitStack) -> None:
    replace(stack, disk_use, "rank_of", lambda _: lambda used: (used.key[0], used.size, used.key))


@planted("results-refused", removes="results are accepted on a full disk", profile=PROFILE)
def _results_refused(stack: ExitStack) -> None:
    def complete(original: Any, state: State, command: Complete) -> Any:
        refused = quota.refuse_steps(state, 0, len(command.result), "the result needs")
        return refused or original(state, command)

    wrap_command(stack, Complete, complete)


@planted("submissions-fill-the-disk", removes="the disk quota limits submissions", profile=PROFILE)
def _submissions_fill_the_disk(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        return lambda *args, **kwargs: original(*args, **kwargs | {"stored": 0})

    replace(stack, quota, "claim_bytes", make)


@planted("steps-fill-the-disk", removes="the disk quota limits steps and signals", profile=PROFILE)
def _steps_fill_the_disk(stack: ExitStack) -> None:
    replace(stack, quota, "refuse_steps", constant(None))


@planted("output-fills-the-disk", removes="the disk quota limits output", profile=PROFILE)
def _output_fills_the_disk(stack: ExitStack) -> None:
    replace(stack, quota, "left_for_output", constant(UNBOUNDED_BYTES))


@planted("details-fill-the-disk", removes="the disk quota limits logs and errors", profile=PROFILE)
def _details_fill_the_disk(stack: ExitStack) -> None:
    replace(stack, quota, "left_for_details", constant(UNBOUNDED_BYTES))
    replace(stack, quota, "is_left_for_details", constant(True))


@planted("notifications-fill-the-disk", removes="room is kept for notifications", profile=PROFILE)
def _notifications_fill_the_disk(stack: ExitStack) -> None:
    replace(stack, notification_space, "holds_back", constant(False))
