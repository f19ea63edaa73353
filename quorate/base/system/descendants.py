"""Finds and kills the processes that a process has started.

A process that has started a session of its own is left alone, and so are its descendants. On
Windows, none are found: they end with their ancestor (`processes.end_descendants_at_exit`).
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from collections.abc import Collection, Iterable

from quorate.base.system import signals
from quorate.base.system.process_status import children_by_parent

_ROUNDS_MAX = 10  # A root that still runs may go on starting processes.
_SHORT_SWITCH_SECONDS = 0.000_1


def descendants_of(roots: Collection[int], *, spared: Iterable[int] = ()) -> set[int]:
    """The descendants of *roots*, without the *spared* processes and their descendants.

    Orphans are found only if their root leads a session. Then even the root may have ended.
    """
    searched = {*roots, *map(_session_of, roots)}  # Reading all processes of a host is slow.
    children = children_by_parent(lambda pid: _session_of(pid) in searched)
    sessions = {pid: _session_of(pid) for pids in children.values() for pid in pids}

    def trees_of(tops: Iterable[int]) -> set[int]:
        """*tops* and their descendants. It takes them out of `children`, so none is found twice."""
        found = list(tops)
        for pid in found:  # The list grows during the loop.
            session = sessions.get(pid)
            found += (child for child in children.pop(pid, ()) if sessions[child] == session)
        return set(found)

    # This comes first, so that the search from the roots does not enter the spared trees.
    left_out = trees_of(pid for pid in spared if pid not in roots)
    in_sessions = {pid for pid, session in sessions.items() if session in roots}
    return (trees_of(roots) | in_sessions).difference(roots, left_out)


def suspend_descendants(roots: Collection[int], *, spared: Collection[int] = ()) -> set[int]:
    """Suspend and return the descendants, so that none can start another before it is killed."""
    suspended: set[int] = set()
    switch_seconds = sys.getswitchinterval()
    # The search makes many system calls, and waits for the GIL after each.
    sys.setswitchinterval(_SHORT_SWITCH_SECONDS)
    for _ in range(_ROUNDS_MAX):
        new = descendants_of(roots, spared=spared) - suspended
        if not new:
            break
        for pid in new:
            signals.suspend(pid)
        suspended |= new
    sys.setswitchinterval(switch_seconds)
    return suspended


def terminate(leader: int) -> None:
    """Send SIGTERM once to each process of the session that *leader* leads, or has led."""
    if sys.platform == "win32":
        signals.send(leader, signal.SIGTERM)
    else:
        groups = {leader}  # A signal to a group also reaches a process that is just being forked.
        for pid in descendants_of([leader]):
            with contextlib.suppress(OSError):
                group = os.getpgid(pid)
                if os.getsid(pid) == leader:  # It may have detached itself meanwhile.
                    groups.add(group)
        for group in groups:
            signals.send(-group, signal.SIGTERM)


def kill(pids: Iterable[int]) -> None:
    """Kill the processes in this order, except those that have ended or belong to another user."""
    for pid in pids:
        signals.send(pid, signals.SIGKILL)


def kill_with_descendants(pid: int) -> None:
    """Kill a process that still runs, and its descendants."""
    kill([pid, *suspend_descendants([pid])])


def kill_children(pids: Collection[int]) -> None:
    """Kill these children of this process, and their descendants."""
    if sys.platform != "win32":  # Leave out the ids that are no longer those of our descendants.
        pids = [pid for pid in descendants_of([os.getpid()]) if pid in pids]
    kill([*pids, *suspend_descendants(pids)])


def _session_of(pid: int) -> int | None:
    if sys.platform != "win32" and pid:  # macOS lists its kernel as 0, which means "self".
        with contextlib.suppress(OSError):
            return os.getsid(pid)
    return None
