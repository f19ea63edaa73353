"""The engine's interface: its settings, its messages, and the hooks that its owner implements."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol, Self

from quorate.cluster.raft.disk_records import Memory
from quorate.cluster.raft.log import Log
from quorate.cluster.raft.membership import Configuration

Message = dict[str, Any]

# Types of messages that the leader may send before the entries in them are on its own disk.
EARLY_TYPES = frozenset({"append_entries", "committed"})


@dataclass(frozen=True, slots=True, kw_only=True)
class Timing:
    """Times in seconds. Election timeouts are random, from *election_min* to *election_max*."""

    election_min: float = 0.5
    election_max: float = 1.0
    heartbeat: float = 0.1
    # A leader steps down if it has not heard from a majority for this long.
    leader_fallback: float = 1.0
    joint_start: float = 5.0  # How long nodes that start together wait for the slowest one.
    silence: float = 2.0  # A connection is closed if nothing arrives on it for this long.

    @classmethod
    def of(cls, election_seconds: float) -> Self:
        """Scale all timeouts in proportion to the shortest election timeout."""
        usual = cls()
        scale = election_seconds / usual.election_min
        return cls(
            election_min=election_seconds,
            election_max=usual.election_max * scale,
            heartbeat=usual.heartbeat * scale,
            leader_fallback=usual.leader_fallback * scale,
            joint_start=usual.joint_start * scale,
            # This one never shrinks, because the interval between pings is fixed.
            silence=usual.silence * max(1.0, scale),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Start:
    """A member's starting point: the last index and the configuration of its newest snapshot."""

    configuration: Configuration
    index: int = 1  # Without a snapshot: entry 1, which is the same in every pysyncobj log.


class EngineHooks(Protocol):
    """Callbacks from the engine to its owner. They are called during `receive` or `tick`."""

    def send(self, peer: str, message: Message, *, is_urgent: bool) -> None:
        """Send *message* to *peer* once the log is durable. `EARLY_TYPES` may be sent sooner.

        An urgent message does not depend on the log being durable, so it is sent at once.
        """

    def is_congested(self, peer: str) -> bool:
        """Whether data for *peer* is produced faster than it is sent."""

    def needs_snapshot(self, peer: str) -> None:
        """*peer* needs entries that the log no longer has. Called again until *peer* has them."""

    def log_damaged(self) -> None:
        """Entries that this node has applied cannot be read from its disk."""

    def entries_contradicted(self, first_index: int) -> None:
        """The leader lacks committed entries, from *first_index* on.

        The engine keeps them, and calls this again, until `Memory.forget_committed` is called.
        """

    def configured(self, configuration: Configuration) -> None:
        """*configuration* is in effect from now on."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EngineSettings:
    """The engine's arguments."""

    # What this node knows about all disks, including its own id and its disk's incarnation.
    memory: Memory
    start: Start
    log: Log
    hooks: EngineHooks
    timing: Timing
    clock: Callable[[], float]  # Returns monotonic time in seconds.
    random: Callable[[], float]  # Returns a random number in [0, 1).
