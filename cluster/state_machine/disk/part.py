"""The disk quotas of the cluster's members: the command that sets one, and the snapshot section."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from quorate.base.values.rule_versions import DISK_QUOTA_FROM
from quorate.cluster.state_machine.commands import Command, Noted
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.parts import Contents, Loading, Part, Row, Section, batches
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.records import Workflows


@dataclass(frozen=True, slots=True)
class SetDiskQuota(Command[Noted]):
    """Record how much disk space a member may use. The smallest quota limits the cluster."""

    op: ClassVar[str] = "set_disk_quota"
    node: str
    bytes_max: int | None  # None if the node has no quota, or is no longer a member.


@handles(
    SetDiskQuota,
    code=49,
    since=DISK_QUOTA_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
)
def set_disk_quota(state: State, command: SetDiskQuota) -> Noted:
    """Set a member's quota. If the tasks no longer fit, ended ones are evicted."""
    is_set = state.disk.quotas.get(command.node) == command.bytes_max
    if is_set or state.machine_version < DISK_QUOTA_FROM:
        return Noted(is_news=False)
    state.disk.set_quota(command.node, command.bytes_max)
    return Noted(is_news=True)


def _dump(state: State) -> Contents:
    return batches(state.disk.quotas.items())


def _load(loading: Loading, *rows: Row) -> None:
    for node, bytes_max in rows:
        loading.state.disk.set_quota(node, bytes_max)


def _count_shared(loading: Loading) -> None:
    for shared in loading.state.of(Workflows).shared.values():
        loading.state.disk.count_shared(shared, 1)


def _forget_members(state: State) -> None:
    for node in list(state.disk.quotas):
        state.disk.set_quota(node, None)


DISK = Part(
    records=None,
    sections=(Section("disk_quotas", _dump, _load),),
    loaded=_count_shared,
    free=lambda state: state.disk.drain(),
    new_cluster=_forget_members,
)
