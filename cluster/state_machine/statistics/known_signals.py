"""Remembers which signals the workflows of each type have lately read or waited for.

It keeps only digests, because a signal's name may have a user's data.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

NAMES_MAX: Final = 4_096
KEPT_MS: Final = 7 * 86_400_000


class KnownSignals:
    """The wall time of the last use by the digest of a type and a name, oldest first."""

    __slots__ = ("used_ms",)

    def __init__(self) -> None:
        self.used_ms: dict[bytes, int] = {}

    def add(self, type_: str, name: str, now_ms: int) -> None:
        """Note a use."""
        digest = _digest(type_, name)
        if self.used_ms.pop(digest, None) is None and len(self.used_ms) >= NAMES_MAX:
            del self.used_ms[next(iter(self.used_ms))]
        self.used_ms[digest] = now_ms

    def has(self, type_: str, name: str, now_ms: int) -> bool:
        """Whether there was a use in the last `KEPT_MS`."""
        used_ms = self.used_ms.get(_digest(type_, name))
        return used_ms is not None and now_ms - used_ms <= KEPT_MS


def _digest(type_: str, name: str) -> bytes:
    return blake2b(f"{type_}#{name}".encode(), digest_size=8).digest()
