"""How often workers have refused to start tasks, by type and code version: for `/metrics`.

The counts are part of the state, so they are the same on every node. Versions come and go, so a new
pair takes the place of one that has been quiet for long.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.cluster.state_machine.records.durations import OTHER

PAIRS_MAX: Final = 100
QUIET_MS: Final = 3_600_000
_OTHER_PAIR: Final = (OTHER, OTHER)


class RefusedRow(NamedTuple):
    """The count of one pair. A worker without a version has the empty one."""

    type: str
    code_version: str
    starts: int
    last_ms: int  # Wall time.


class RefusedStarts:
    """The counts of up to `PAIRS_MAX` pairs, and one count for all further pairs."""

    __slots__ = ("rows",)

    def __init__(self) -> None:
        self.rows: dict[tuple[str, str], RefusedRow] = {}  # The least recently used first.

    def add(self, type_: str, code_version: str, now_ms: int) -> None:
        """Count one refused start."""
        key = type_, code_version
        if key not in self.rows and not self._make_space(now_ms):
            key = _OTHER_PAIR
        before = self.rows.pop(key, None)
        self.rows[key] = RefusedRow(*key, 1 if before is None else before.starts + 1, now_ms)

    def _make_space(self, now_ms: int) -> bool:
        """Whether a new pair fits. For that, drop the least recently used one if it is quiet."""
        named = [key for key in self.rows if key != _OTHER_PAIR]
        if len(named) < PAIRS_MAX:
            return True
        is_quiet = self.rows[named[0]].last_ms + QUIET_MS <= now_ms
        if is_quiet:
            del self.rows[named[0]]
        return is_quiet
