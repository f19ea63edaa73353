"""Where a node keeps the contents of the bodies that the state refers to (`payloads.Stored`).

This differs between nodes, so it is never hashed, and no rule may depend on it.
"""

from __future__ import annotations

from quorate.cluster.state_machine.payloads import Stored


class Bodies:
    """Keeps every body in memory for ever. A node uses a subclass that moves them to files.

    No method may wait for I/O.
    """

    def __init__(self) -> None:
        self._contents: dict[Stored, bytes] = {}

    def add(self, stored: Stored, content: bytes) -> None:
        """Keep a body of the entry that is being applied, or of the snapshot being loaded."""
        self._contents[stored] = content

    def get(self, stored: Stored) -> bytes | None:
        """The content, if it is in memory."""
        return self._contents.get(stored)

    def unwritten(self, stored: Stored) -> bytes | None:
        """The content, if it is in no durable file yet. A snapshot must then carry it."""
        return self._contents.get(stored)


class BodiesMissing(Exception):
    """A query needs bodies that are not in memory. Load them, and ask again."""

    def __init__(self, bodies: tuple[Stored, ...]) -> None:
        super().__init__(bodies)
        self.bodies = bodies
