"""Kills simulated processes at crash points, and counts how often each point is reached.

A crash point is a named location in the product's code, marked by a call of `reach`.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import NamedTuple

from quorate import cluster
from quorate.base import crash_points
from quorate.chaos.simulation.hosts.clock import Died, World

# In a run's statistics, a crash is counted as this prefix plus the name of its crash point.
CRASH = "crash at "

_BODIES = "bodies."
_CALL = re.compile(r'\breach\("([^"]+)"\)')


def points() -> tuple[str, ...]:
    """The crash points that any run can reach. Adding a point changes the plans of all seeds."""
    return tuple(name for name in _all_points() if not name.startswith(_BODIES))


def body_points() -> tuple[str, ...]:
    """The crash points that only runs with small packs reach."""
    return tuple(name for name in _all_points() if name.startswith(_BODIES))


@cache
def _all_points() -> tuple[str, ...]:
    """The sorted names of all crash points, found by searching the source for `reach` calls."""
    sources = Path(cluster.__file__).parent.rglob("*.py")
    return tuple(sorted({name for path in sources for name in _CALL.findall(path.read_text())}))


class PlannedCrash(NamedTuple):
    """A planned crash: the point at which a process of one host will die."""

    point: str
    passes_left: int
    die: Callable[[str], None]  # Ends the process at once; called with the point's name.


class Crashes:
    """Receives the calls of `crash_points.reach` while a simulation runs."""

    def __init__(self, world: World) -> None:
        self.passed: Counter[str] = Counter()  # How often any process reached each point.
        self._world = world
        # The planned crash of each host. It stays planned if the host's process restarts.
        self._armed: dict[str, PlannedCrash] = {}

    def arm(self, host: str, point: str, *, count: int, die: Callable[[str], None]) -> None:
        """Call *die* when a process of *host* reaches *point* for the *count*-th time."""
        self._armed[host] = PlannedCrash(point, count, die)

    def disarm(self) -> None:
        """Cancel all planned crashes."""
        self._armed.clear()

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Intercept `crash_points.reach` while the context is open.

        Only one simulation at a time can do this.
        """
        crash_points.arm(self._pass)
        try:
            yield
        finally:
            crash_points.arm(None)

    def _pass(self, point: str) -> None:
        self.passed[point] += 1
        process = self._world.acting
        armed = None if process is None else self._armed.get(process.host)
        if process is None or armed is None or armed.point != point:
            return
        if armed.passes_left > 1:
            self._armed[process.host] = armed._replace(passes_left=armed.passes_left - 1)
            return
        del self._armed[process.host]
        armed.die(point)
        raise Died
