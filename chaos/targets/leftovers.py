"""Repair or remove the containers that a killed run left in Docker."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from quorate.chaos.lab.undo_journal import JournalState, state_directory
from quorate.chaos.targets.engine import Engine
from quorate.chaos.targets.network_namespaces import interfaces_of

WORKER = "worker"  # The name of the workers' service in docker-compose.yml.
PAUSED, KILLED, LINKS, UNPLUGGED = "paused", "killed", "slowed or cut off", "unplugged"


def heal(left: JournalState, *, is_going: bool) -> list[str]:
    """Undo the faults of a killed run. If *is_going* is set, remove its containers instead.

    Raises:
        Unsupported: no Docker engine answers.
    """
    if is_going:
        return remove(left)
    engine = Engine.connect()
    project: str = left.about["project"]
    names = {
        container: f"{service}{number}" if service == WORKER else service
        for (service, number), container in engine.containers(project).items()
    }
    told = []
    for fault, noted in left.faults.items():
        kind, _space, container = fault.rpartition(" ")
        if container in names:
            _undo(engine, f"{project}_raft", kind, container, noted)
            told.append(f"{names[container]} is no longer {kind}")
        left.journal.forget(fault)
    if not names:
        left.journal.end()
        return []
    return [*told, f"{project} is still running: `quorate chaos heal --down` removes it"]


def remove(left: JournalState) -> list[str]:
    """Remove everything that a run left."""
    project = left.about["project"]
    removed = Engine.connect().remove_project(project)
    (state_directory() / f"{project}.json").unlink(missing_ok=True)
    left.journal.end()
    return [f"{name} was removed" for name in removed]


def _undo(
    engine: Engine, network: str, kind: str, container: str, noted: Mapping[str, Any]
) -> None:
    if kind == PAUSED:
        engine.unpause(container)
    elif kind == KILLED:
        engine.start(container)
    elif kind == LINKS:
        if engine.state(container).is_running:
            interfaces_of(engine, container).mend()
    elif kind == UNPLUGGED and network not in engine.state(container).addresses:
        engine.plug(container, network, address=noted["address"], aliases=tuple(noted["aliases"]))
