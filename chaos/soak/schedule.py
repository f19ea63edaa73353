"""The schedule of a soak: which fault starts when, chosen from a seed before the run. Pure data.

The schedule cannot name a fault's target, because the leader is not known in advance. It stores a
role, such as follower, and a number that selects one process with that role. So the same seed gives
the same schedule, but the faults may hit different processes.
"""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from enum import StrEnum
from typing import NamedTuple


class Scope(StrEnum):
    """What a fault affects. Faults of different scopes can overlap without masking each other."""

    NODES = "nodes"
    LINKS = "links"
    WORKERS = "workers"
    ALL = "all"  # The fault hits at least a majority, so no other fault may overlap with it.


class Role(StrEnum):
    """Which processes a fault hits."""

    LEADER = "leader"
    FOLLOWER = "follower"
    WORKER = "worker"
    MAJORITY = "majority"
    EVERYONE = "everyone"


class FaultKind(NamedTuple):
    """A kind of fault: what it affects, which processes it may hit, and how long it may last."""

    name: str
    scope: Scope
    roles: tuple[Role, ...]
    seconds_min: float
    seconds_max: float


_ANY_NODE = (Role.LEADER, Role.FOLLOWER)

# The durations are chosen so that a network cut drops at least one ping, and a frozen worker
# sometimes loses its lease.
KINDS = (
    FaultKind("node killed", Scope.NODES, _ANY_NODE, 0.5, 6.0),
    FaultKind("node frozen", Scope.NODES, _ANY_NODE, 0.5, 6.0),
    FaultKind("node restarted", Scope.NODES, _ANY_NODE, 0.0, 0.0),
    FaultKind("cut off", Scope.LINKS, _ANY_NODE, 1.5, 8.0),
    FaultKind("deaf", Scope.LINKS, _ANY_NODE, 1.5, 8.0),
    FaultKind("mute", Scope.LINKS, _ANY_NODE, 1.5, 8.0),
    FaultKind("pair cut", Scope.LINKS, _ANY_NODE, 1.5, 8.0),
    FaultKind("ring of majorities", Scope.LINKS, (Role.EVERYONE,), 1.5, 8.0),
    FaultKind("links reset", Scope.LINKS, _ANY_NODE, 1.5, 6.0),
    FaultKind("links slow", Scope.LINKS, _ANY_NODE, 2.0, 8.0),
    FaultKind("links throttled", Scope.LINKS, _ANY_NODE, 2.0, 8.0),
    FaultKind("links lossy", Scope.LINKS, _ANY_NODE, 3.0, 10.0),
    FaultKind("unplugged", Scope.LINKS, _ANY_NODE, 1.5, 8.0),
    FaultKind("flapping", Scope.LINKS, _ANY_NODE, 4.0, 10.0),
    FaultKind("worker killed", Scope.WORKERS, (Role.WORKER,), 0.5, 6.0),
    FaultKind("worker frozen", Scope.WORKERS, (Role.WORKER,), 1.0, 8.0),
    FaultKind("worker restarted", Scope.WORKERS, (Role.WORKER,), 0.0, 0.0),
    FaultKind("majority killed", Scope.ALL, (Role.MAJORITY,), 1.0, 5.0),
    FaultKind("majority frozen", Scope.ALL, (Role.MAJORITY,), 1.0, 5.0),
    FaultKind("all killed", Scope.ALL, (Role.EVERYONE,), 0.5, 3.0),
)

SCOPES = {kind.name: kind.scope for kind in KINDS}
# The share of episodes (groups of overlapping faults) that consist of one `Scope.ALL` fault.
ALL_SHARE = 0.15
# All faults of an episode start within this time.
OVERLAP_SECONDS_MAX = 2.0
CALM_SECONDS = (1.0, 6.0)  # Pause between episodes, in which the cluster recovers at least in part.


class PlannedFault(NamedTuple):
    """One fault of the schedule. Times are seconds since the traffic began."""

    at: float
    seconds: float
    kind: str
    role: Role
    pick: float  # A number from 0 to 1 that selects one of the processes with this role.

    def __str__(self) -> str:
        return f"{self.at:+8.2f} s  {self.kind} ({self.role}) for {self.seconds:.2f} s"


def draw(seed: int, seconds: float, kinds: Sequence[FaultKind] = KINDS) -> list[PlannedFault]:
    """Choose the faults for a soak that lasts *seconds*, and return them ordered by start time.

    All faults end before the soak does.
    """
    rng = random.Random(seed)
    scopes = {
        scope: _shuffled(rng, [kind for kind in kinds if kind.scope is scope])
        for scope in Scope
        if any(kind.scope is scope for kind in kinds)
    }
    planned: list[PlannedFault] = []
    now = rng.uniform(*CALM_SECONDS)
    while True:
        episode = _episode(rng, scopes, now)
        end = max(fault.at + fault.seconds for fault in episode)
        if end > seconds:
            return planned
        planned += episode
        now = end + rng.uniform(*CALM_SECONDS)


def _episode(
    rng: random.Random, scopes: dict[Scope, Iterator[FaultKind]], begin: float
) -> list[PlannedFault]:
    """Choose the faults of one episode.

    An episode has either overlapping faults of different scopes, or one fault with `Scope.ALL`.
    """
    partial_scopes = [scope for scope in scopes if scope is not Scope.ALL]
    if Scope.ALL in scopes and (not partial_scopes or rng.random() < ALL_SHARE):
        return [_fault(rng, next(scopes[Scope.ALL]), begin)]
    chosen = rng.sample(partial_scopes, rng.randint(1, len(partial_scopes)))
    starts = [begin, *(begin + rng.uniform(0, OVERLAP_SECONDS_MAX) for _ in chosen[1:])]
    faults = [
        _fault(rng, next(scopes[scope]), at) for scope, at in zip(chosen, starts, strict=True)
    ]
    return sorted(faults)


def _fault(rng: random.Random, kind: FaultKind, at: float) -> PlannedFault:
    seconds = rng.uniform(kind.seconds_min, kind.seconds_max)
    role = rng.choice(kind.roles)
    return PlannedFault(round(at, 2), round(seconds, 2), kind.name, role, round(rng.random(), 3))


def _shuffled(rng: random.Random, kinds: list[FaultKind]) -> Iterator[FaultKind]:
    """Yield *kinds* in one shuffled round after another, so that no kind is missed by chance."""
    while True:
        rng.shuffle(kinds)
        yield from kinds
