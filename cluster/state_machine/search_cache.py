"""What a node remembers of its searches, so that they need not read a block of the archive again.

This differs between nodes, so it is never hashed, and no rule may depend on it. It decides only how
far one step of a search gets, and never which tasks match.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, Protocol

from quorate.base.values.payloads import digest_of
from quorate.cluster.state_machine.packing import Packer

BYTES_MIN: Final = 4 << 20
BYTES_MAX: Final = 64 << 20
QUOTA_DIVISOR: Final = 8  # Within those limits, the cache takes this fraction of the memory quota.
ENTRIES_MAX: Final = 128


class Entry(Protocol):
    """The cached results for one filter."""

    size: int  # An estimate, in bytes.

    def forget(self, block: int, positions: Iterable[int] | None, /) -> None:
        """Drop all text from these rows of a block; with None, from all its rows."""


class SearchCache:
    """A cache that drops the least recently used entry first."""

    def __init__(self) -> None:
        self.entries: dict[bytes, Entry] = {}
        self.additions = 0  # After each, a query that is asked again may get further than before.

    def get(self, key: bytes) -> Entry | None:
        """The entry, which then counts as the one that was used last."""
        entry = self.entries.pop(key, None)
        if entry is not None:
            self.entries[key] = entry
        return entry

    def put(self, key: bytes, entry: Entry, bytes_max: int) -> None:
        """Keep an entry that is new or has grown, and drop others until all fit."""
        self.additions += 1
        self.entries.pop(key, None)
        size = entry.size + sum([other.size for other in self.entries.values()])
        while self.entries and (size > bytes_max or len(self.entries) >= ENTRIES_MAX):
            size -= self.entries.pop(next(iter(self.entries))).size
        self.entries[key] = entry

    def forget(self, block: int, positions: Iterable[int] | None = None) -> None:
        """Call this when rows leave the archive, so that no erased text stays here."""
        for entry in self.entries.values():
            entry.forget(block, positions)


def bytes_max(quota: int) -> int:
    """The size of the cache in a cluster with this `memory_bytes_max`."""
    return max(BYTES_MIN, min(BYTES_MAX, quota // QUOTA_DIVISOR))


def key_of(*values: object) -> bytes:
    """The cache key for *values*. It is a digest, because a filter may have private text."""
    return digest_of(Packer().pack(values))
