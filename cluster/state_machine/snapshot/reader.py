"""Rebuilds a state machine from the sections of a snapshot.

Reading one section takes a few milliseconds.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from quorate.cluster.state_machine.bodies import Bodies
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.parts import Loading
from quorate.cluster.state_machine.records.tasks import EntryStamp
from quorate.cluster.state_machine.snapshot.format import HEADER, SNAPSHOT_VERSION, NumberedSection


class UnknownVersion(ValueError):
    """The snapshot was written by a newer release, in a format that this release cannot read."""


class Loader:
    """Builds the state machine, which must not be used before `finish`."""

    def __init__(self, bodies: Bodies | None = None) -> None:
        self._machine = StateMachine(bodies=bodies)
        self._fed = 0
        self._is_complete = False
        self._loading = Loading(self._machine.state)
        self._loaders: dict[str, Callable[..., None]] = {
            "header": self._header,
            "space": self._open_tables,  # Short for namespace. Only the default one is written.
            "end": self._end,
        }
        for section in self._machine.state.parts.sections:
            self._loaders[section.name] = partial(section.load, self._loading)

    def feed(self, section: NumberedSection) -> None:
        """Read the next section, which takes a few milliseconds at most.

        Raises:
            UnknownVersion: this program does not support the snapshot's version.
            ValueError: the section is damaged or not the next one.
        """
        try:
            self._load_section(*section)
        except UnknownVersion:
            raise
        except (TypeError, ValueError, LookupError, AttributeError) as error:
            raise ValueError(f"section {self._fed} is damaged: {error!r}") from error
        self._fed += 1

    def finish(self) -> StateMachine:
        """Return the state machine.

        Raises:
            ValueError: the snapshot is incomplete.
        """
        if not self._is_complete:
            raise ValueError(f"it is incomplete: it ends after {self._fed} sections")
        return self._machine

    def _load_section(self, number: int, name: str, *content: Any) -> None:
        if self._is_complete or number != self._fed or (name == "header") != (number == 0):
            raise ValueError(f"unexpected section {number} ({name})")
        self._loaders[name](*content)

    def _header(self, version: int, state_hash: bytes, *values: int) -> None:
        if version > SNAPSHOT_VERSION:
            raise UnknownVersion(
                f"snapshot has version {version}; this program supports up to {SNAPSHOT_VERSION}"
            )
        self._machine.state_hash = state_hash
        state = self._machine.state
        # The first four values are the `EntryStamp`. Older formats have fewer of the others.
        state.now = EntryStamp(*values[:4])
        state.flow.now_ms = state.now.cluster_ms
        for name, value in zip(HEADER[4 : len(values)], values[4:], strict=True):
            setattr(state, name, value)

    def _open_tables(
        self, _namespace: str, submitted_ever: int, removed_ever: int, completed_ever: int
    ) -> None:
        tally = self._machine.state.open_tables().tally
        tally.submitted_ever = submitted_ever
        tally.removed_ever = removed_ever
        tally.completed_ever = completed_ever

    def _end(self) -> None:
        for part in self._machine.state.parts:
            if part.loaded is not None:
                part.loaded(self._loading)
        self._is_complete = True
