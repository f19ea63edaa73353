"""The maintenance mode, in which the cluster does nothing by itself, and takes no new work.

No timer runs (`timers.py`), no task is leased (`scheduler.py`), and the leader's planners wait
(`replication/sequencer.py`). All other commands are applied as ever. So the outcomes and steps of
running tasks are stored, and an operator can change whatever would become due.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from quorate.base.values.rule_versions import MAINTENANCE_FROM
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.commands import Command, Noted
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.maintenance.records import Maintenance, Restriction
from quorate.cluster.state_machine.operations.records import Operations
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases, transitions


@dataclass(frozen=True, slots=True)
class BeginMaintenance(Command[Noted]):
    """Turn the maintenance mode on."""

    op: ClassVar[str] = "begin_maintenance"
    reason: str | None = None


@dataclass(frozen=True, slots=True)
class EndMaintenance(Command[Noted]):
    """Turn the maintenance mode off."""

    op: ClassVar[str] = "end_maintenance"


@handles(
    BeginMaintenance,
    code=65,
    since=MAINTENANCE_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
)
def begin(state: State, command: BeginMaintenance) -> Noted:
    """Hold the cluster, and the unfinished operations. Operations that start later do run."""
    if state.of(Maintenance).mode is not None:
        return Noted(is_news=False)
    state.of(Maintenance).mode = new_restriction(state, command.reason)
    state.of(Operations).set_held(is_held=True)
    state.emit_cluster_event("maintenance_began", detail=command.reason)
    return Noted(is_news=True)


@handles(
    EndMaintenance,
    code=66,
    since=MAINTENANCE_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
)
def end(state: State, _command: EndMaintenance) -> Noted:
    """Go on as after an outage: what is due in wall time happens now, but no lease ends."""
    if state.of(Maintenance).mode is None:
        return Noted(is_news=False)
    state.of(Maintenance).mode = None
    state.of(Operations).set_held(is_held=False)
    _extend_sessions(state)
    _restart_timeouts(state)
    state.groups.mark_groups(state.groups.by_profile.values())
    state.emit_cluster_event("maintenance_ended")
    return Noted(is_news=True)


def new_restriction(state: State, reason: str | None) -> Restriction:
    """A restriction that begins now, in the name of the current command's sender."""
    return Restriction(calendar.date_ms(state, state.now.wall_ms), reason, state.actor)


def _extend_sessions(state: State) -> None:
    """Give every worker a whole lease period. One that is overdue gets no task until it reports."""
    now_ms = state.now.cluster_ms
    state.grace_until_ms = max(state.grace_until_ms, now_ms + state.lease_ms)
    for worker in state.sessions.values():
        if worker.deadline_ms <= now_ms:
            worker.is_silent = True
            state.groups.set_free_slots(worker, worker.free_slots)


def _restart_timeouts(state: State) -> None:
    """Restart the timeouts of all runs, which may have waited for the cluster meanwhile."""
    held = [task_id for worker in state.sessions.values() for task_id in worker.leases.values()]
    for task in [state.tables.tasks[task_id] for task_id in held]:
        run = transitions.run_of(state, task)
        if not run.awaits_start:
            untimed_ms = max(0, run.stepped_at_ms - state.now.cluster_ms)
            leases.restart_timeout(state, task, run, untimed_ms)
