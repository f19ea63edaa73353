"""Looks at other processes, in ways that Linux and macOS both have."""

from __future__ import annotations

from quorate.base.system.process_status import children_by_parent, status_of


def is_running(pid: int) -> bool:
    """Whether the process runs; a zombie does not."""
    status = status_of(pid)
    return status is not None and not status.has_ended


def children_of(pid: int) -> list[int]:
    """The direct children."""
    return sorted(children_by_parent().get(pid, ()))
