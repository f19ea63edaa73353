"""Holds back a row of the outbox until the transactions of other databases have committed too.

The row is deleted after a rollback, so a commit must never be taken for one.
"""

from __future__ import annotations

import weakref
from bisect import bisect
from collections.abc import Callable, Sequence
from typing import Any

from django.db import connections

from quorate.django.commits import on_commit

# The `last_error` of a row that is held. It keeps the relays of all processes from the row.
HELD = "held: waits for the commit of another database"
HOLD_MS = 600_000  # An older row is submitted, because its process may have died after the commits.


class Hold:
    """Follows the current transactions of *databases*. *own* is that of the outbox.

    When one of them ends, *on_end* is called for each of its holds, and then *settle*. If its
    connection is closed, neither is called, but Django drops the callbacks of the transaction.
    """

    def __init__(
        self,
        databases: Sequence[str],
        own: str,
        on_end: Callable[[], object],
        settle: Callable[[], object],
    ) -> None:
        self._own = own
        self._uncommitted: dict[str, Callable[[], _Note | None]] = {}
        for database in databases:
            note = _Note(self._uncommitted, database, on_end)
            self._uncommitted[database] = weakref.ref(note)
            for callback, on_rollback in ((note, note.roll_back), (settle, settle)):
                on_commit(callback, database, on_rollback)
                # If a callback of the project raises, Django drops the later ones although it has
                # committed. So the notes come first, in their own order, and then *settle*.
                entries = connections[database].run_on_commit
                entry = entries.pop()
                entries.insert(bisect(entries, False, key=_is_no_note), entry)

    @property
    def is_open(self) -> bool:
        """Whether a transaction has not ended yet. Any thread may ask."""
        return any(note() is not None for note in self._uncommitted.copy().values())

    @property
    def has_committed(self) -> bool:
        """Whether the other databases have committed. For *own*, the row itself is the proof."""
        return self._uncommitted.copy().keys() <= {self._own}

    @property
    def has_rolled_back(self) -> bool:
        """Whether another database has rolled back."""
        notes = self._uncommitted.copy().items()
        return any(note() is None for database, note in notes if database != self._own)

    @property
    def is_row_uncommitted(self) -> bool:
        """Whether the transaction that has written the row is still open."""
        note = self._uncommitted.get(self._own)
        return note is not None and note() is not None


class _Note:
    """The callback that notes the commit of one database."""

    def __init__(
        self, uncommitted: dict[str, Any], database: str, on_end: Callable[[], object]
    ) -> None:
        self._on_end = on_end
        self._uncommitted = uncommitted
        self._database = database

    def __call__(self) -> None:
        self._uncommitted.pop(self._database, None)
        self._on_end()

    def roll_back(self) -> None:
        self._uncommitted[self._database] = lambda: None
        self._on_end()


def _is_no_note(entry: tuple[Any, ...]) -> bool:
    return not isinstance(getattr(entry[1], "func", entry[1]), _Note)
