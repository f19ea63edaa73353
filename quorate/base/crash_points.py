"""Named points at which tests can kill a process, to test crashes at the worst moments.

`reach` normally does nothing. The simulator installs a callback, which `reach` calls at each point.
With `QUORATE_CRASH_AT=name`, a real process kills itself with SIGKILL when it reaches that point.
With `QUORATE_CRASH_AT=name:3`, it kills itself when it reaches the point for the third time. Tests
find the names by searching the sources, so every call must pass a string literal.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping

from quorate.base.system.signals import SIGKILL, send

_armed: Callable[[str], None] | None = None


def reach(name: str) -> None:
    """Mark the point *name*. Does nothing unless `arm` has installed a hook."""
    if _armed is not None:
        _armed(name)


def arm(hook: Callable[[str], None] | None) -> None:
    """Call *hook* with the name of every point reached; None removes the hook."""
    global _armed
    _armed = hook


def arm_from_environment(environment: Mapping[str, str]) -> None:
    """If `QUORATE_CRASH_AT` is set, make the process kill itself at the point that it names."""
    crash_point, _, count = environment.get("QUORATE_CRASH_AT", "").partition(":")
    if not crash_point:
        return
    remaining = int(count or 1)
    node_pid = os.getpid()

    def die(name: str) -> None:
        nonlocal remaining
        if name == crash_point:
            remaining -= 1
            if remaining == 0:
                send(node_pid, SIGKILL)
                # If this runs in the child process that writes a snapshot, end the child, too.
                send(os.getpid(), SIGKILL)

    arm(die)
