"""The names under which tasks and steps store Quorate's own exceptions.

A stored name must never change, because a workflow in flight may compare it. So an exception keeps
the name of the module that it had in Quorate 0.6.0. These names cannot be imported.
"""

from __future__ import annotations

# Stored name -> current name, for the modules and packages that have moved.
MOVED = {
    "quorate.cluster.errors": "quorate.base.errors",
    "quorate.cluster.snapshots.file": "quorate.base.backups.snapshot_frames",
    "quorate.gateway.client": "quorate.client",
    "quorate.gateway.conversion": "quorate.conversion",
    "quorate.gateway.forks": "quorate.runtime.forks",
    "quorate.gateway.mistakes": "quorate.runtime.mistakes",
    "quorate.gateway.threads": "quorate.runtime.threads",
    "quorate.gateway.tracing": "quorate.tracing",
    "quorate.gateway.types": "quorate.protocol.types",
    "quorate.gateway.validation": "quorate.protocol.validation",
    "quorate.gateway.wire": "quorate.protocol.wire",
    "quorate.node.local.child_process": "quorate.runtime.child_process",
    "quorate.node.logs": "quorate.logs",
    "quorate.node.runtime": "quorate.runtime.event_loop",
    "quorate.node.signals": "quorate.runtime.signals",
    "quorate.node.source_changes": "quorate.runtime.source_changes",
    "quorate.node.terminal": "quorate.runtime.terminal",
    "quorate.node.testing": "quorate.testing",
    "quorate.node.worker": "quorate.worker",
}
_RELEASED = {current: released for released, current in MOVED.items()}


def current_name(released: str) -> str:
    """The name that a module, or something in it, has today. Other names are not changed."""
    return _renamed(released, MOVED)


def released_name(current: str) -> str:
    """The name under which a module, or a class in it, is stored. Other names are not changed."""
    return _renamed(current, _RELEASED)


def _renamed(name: str, table: dict[str, str]) -> str:
    if name.startswith("quorate."):
        for old, new in table.items():
            if f"{name}.".startswith(f"{old}."):
                return new + name.removeprefix(old)
    return name
