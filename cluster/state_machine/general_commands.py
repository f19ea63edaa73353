"""The handlers of the commands that belong to no feature."""

from __future__ import annotations

from typing import Any

from quorate.base.values.rule_versions import SIGNED_FROM
from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.commands import NoteChange, Noted, Signed, Tick, Ticked
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.registry import REGISTRY, UPKEEP, handles
from quorate.cluster.state_machine.scope import all_queues
from quorate.cluster.state_machine.state import State


@handles(Tick, code=12, since=1, traffic=UPKEEP, scope=all_queues, describe=all_fields)
def tick(state: State, _command: Tick) -> Ticked:
    """Run the actions that are due."""
    return Ticked(timers.run_timers(state))


def _describe(signed: Signed[Any]) -> dict[str, Any]:
    command = signed.command
    return {"op": command.op, **REGISTRY.commands[type(command)].describe(command), "by": signed.by}


@handles(Signed, code=35, since=SIGNED_FROM, traffic=UPKEEP, scope=all_queues, describe=_describe)
def apply_signed(state: State, signed: Signed[Any]) -> Any:
    """Apply the inner command, so that its events name the sender."""
    if state.machine_version >= SIGNED_FROM:
        state.actor = signed.by
    reply = REGISTRY.commands[type(signed.command)].handler(state, signed.command)
    state.actor = None
    return reply


@handles(
    NoteChange, code=36, since=SIGNED_FROM, traffic=UPKEEP, scope=all_queues, describe=all_fields
)
def note_change(state: State, command: NoteChange) -> Noted:
    """Add the event about a change of the cluster."""
    if state.machine_version < SIGNED_FROM:
        return Noted(is_news=False)
    state.emit_cluster_event("cluster_changed", node=command.node, detail=command.change)
    return Noted(is_news=True)
