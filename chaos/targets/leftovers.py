"""Repair or remove the containers that a killed run left in Docker."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from quorate.chaos.lab.undo_journal import JournalState, state_directory
from quorate.chaos.targets.engine import Engine
from quorate.chaos.targets.network_namespaces import interfaces_of

WORKER = "worker"  # The name of the workers' service in docker-compose.yml.
PAUSED, KILLED, LINKS, UNPLUGGED = "paused", "killed", "slowed or cut off", "unplugged"


def heal(state: JournalState, *, removes_containers: bool) -> list[str]:
    """Undo the faults of a killed run, or with *removes_containers* remove its containers.

    Raises:
        Unsupported: no Docker engine answers.
    """
    if removes_containers:
        return remove(state)
    engine = Engine.connect()
    project: str = state.about["project"]
    names = {
        container: f"{service}{number}" if service == WORKER else service
        for (service, number), container in engine.containers(project).items()
    }
    lines = []
    for fault, entry in state.faults.items():
        kind, _space, container = fault.rpartition(" ")
        if container in names:
            _undo(engine, f"{project}_raft", kind, container, entry)
            lines.append(f"{names[container]} is no longer {kind}")
        state.journal.forget(fault)
    if not names:
        state.journal.end()
        return []
    return [*lines, f"{project} is still running: `quorate chaos heal --down` removes it"]


def remove(state: JournalState) -> list[str]:
    """Remove everything that a run left."""
    project = state.about["project"]
    removed = Engine.connect().remove_project(project)
    (state_directory() / f"{project}.json").unlink(missing_ok=True)
    state.journal.end()
    return [f"{name} was removed" for name in removed]


def _undo(
    engine: Engine, network: str, kind: str, container: str, entry: Mapping[str, Any]
) -> None:
    if kind == PAUSED:
        engine.unpause(container)
    elif kind == KILLED:
        engine.start(container)
    elif kind == LINKS:
        if engine.state(container).is_running:
            interfaces_of(engine, container).mend()
    elif kind == UNPLUGGED and network not in engine.state(container).addresses:
        engine.plug(container, network, address=entry["address"], aliases=tuple(entry["aliases"]))
