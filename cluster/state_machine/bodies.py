"""Where a node keeps the contents of the bodies that the state refers to (`payloads.Stored`).

This differs between nodes, so it is never hashed, and no rule may depend on it.
"""

from __future__ import annotations

from collections.abc import Mapping

from quorate.base.values.payloads import Joined, Stored, is_large, size_of


class Bodies:
    """Keeps every body in memory for ever. A node uses a subclass that moves them to files.

    No method may wait for I/O.
    """

    is_offline = False  # Whether `unwritten` reads files, so that a snapshot carries every body.

    def __init__(self) -> None:
        self._contents: dict[Stored, bytes] = {}

    def all_unwritten(self) -> list[Stored]:
        """The bodies that are only in memory."""
        return list(self._contents)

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

    def __init__(
        self,
        bodies: tuple[Stored, ...],
        found: Mapping[Stored, bytes],
        of_archive: tuple[Stored, ...],
    ) -> None:
        super().__init__(bodies)
        self.bodies = bodies
        self.found = found  # The other bodies that it needs, which may leave the memory meanwhile.
        self.of_archive = of_archive  # Those of all these bodies that are blocks or index pages.


class Reader:
    """The bodies that one query has read or missed."""

    def __init__(self, bodies: Bodies, loaded: Mapping[Stored, bytes]) -> None:
        self.size = 0  # Includes missing bodies, so it does not depend on what is in memory.
        self.of_archive: list[Stored] = []
        self.missing: list[Stored] = []
        self._bodies = bodies
        self._loaded = loaded
        self._contents: dict[Stored, bytes] = {}

    def read(self, payload: bytes | Stored | Joined) -> bytes:
        """The content. A missing body reads as empty, so that the query finds all that it needs."""
        if isinstance(payload, bytes):
            return payload
        if isinstance(payload, Stored):
            if (content := self._contents.get(payload)) is None:
                content = self._contents[payload] = self._find(payload)
            return content
        if is_large(payload):
            return b""  # Views show its size, and `GetChunk` reads it.
        content = b"".join(map(self.read, payload.parts))
        return content if len(content) == size_of(payload) else b""

    def check(self) -> None:
        """Raise `BodiesMissing` if a body was missing."""
        if self.missing:
            found = {stored: content for stored, content in self._contents.items() if content}
            raise BodiesMissing(tuple(self.missing), found, tuple(self.of_archive))

    def _find(self, stored: Stored) -> bytes:
        self.size += stored.size
        content = self._loaded.get(stored)
        if content is None and (content := self._bodies.get(stored)) is None:
            self.missing.append(stored)
        return content or b""
