"""Backpressure: limits the commands and reads that are in progress on this node.

If the leader, the disk or the CPU is too slow, new requests are refused, so that they do not fill
the memory. Submissions are refused first, then reads, then completions and heartbeats. Each of
these traffic classes has a higher limit than the one before, so submissions can never block reads,
and reads can never block completions. Raft's own messages are not counted and never refused.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from types import MappingProxyType

from quorate.base.errors import Overloaded
from quorate.cluster.state_machine.registry import Traffic

# Requests of each traffic class are refused once the backlog is this many quarters full.
_QUARTERS: Mapping[Traffic, int] = MappingProxyType(
    {Traffic.SUBMISSION: 2, Traffic.READ: 3, Traffic.UPKEEP: 4}
)


class Backlog:
    """Counts the commands, reads and bytes in progress.

    A request may start while the count is below the limit, even if this request takes the count
    above the limit.
    """

    def __init__(self, *, commands_max: int, bytes_max: int) -> None:
        self._commands_max = commands_max
        self._bytes_max = bytes_max
        self._commands = 0
        self._bytes = 0
        self._refusal: str | None = None

    def refuse_submissions(self, reason: str | None) -> None:
        """Refuse all submissions with the message *reason*, or accept them again if it is None."""
        self._refusal = reason

    def check(self, traffic: Traffic) -> None:
        """Check that one more request of this class may start.

        Raises:
            Overloaded: the limit is reached. The request had no effect.
        """
        if self._refusal is not None and traffic is Traffic.SUBMISSION:
            raise Overloaded(self._refusal)
        quarters = _QUARTERS[traffic]
        if (
            self._commands * 4 >= self._commands_max * quarters
            or self._bytes * 4 >= self._bytes_max * quarters
        ):
            raise Overloaded(
                f"{self._commands} commands ({self._bytes} bytes) are in progress, so no more "
                f"{traffic} are accepted; try again later"
            )

    def add(self, commands: int, bytes_: int) -> None:
        """Add newly started commands to the backlog."""
        self._commands += commands
        self._bytes += bytes_

    def remove(self, commands: int, bytes_: int) -> None:
        """Remove finished commands from the backlog."""
        self._commands -= commands
        self._bytes -= bytes_

    def clear(self) -> None:
        """Reset both counts."""
        self._commands = self._bytes = 0

    @contextmanager
    def one_more(self) -> Iterator[None]:
        """Count one waiting read in the backlog for the duration of the `with` block."""
        self.add(1, 0)
        try:
            yield
        finally:
            self.remove(1, 0)
