"""Event positions for clients: opaque strings that are the same on every node of a cluster.

The format has a version, so that it can be extended. A position contains a prefix of the cluster's
id. A node can therefore refuse a position that comes from another cluster.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from quorate.base.values.events import Position
from quorate.cluster.state_machine.event_history import START
from quorate.protocol.validation import field_types

_VERSION = "1"
_PREFIX_CHARACTERS = 6
_NO_PREFIX = "0" * _PREFIX_CHARACTERS
_PATTERN = re.compile(
    rf"{_VERSION}-([0-9a-f]{{{_PREFIX_CHARACTERS}}})-([0-9a-f]{{1,15}})-([0-9a-f]{{1,8}})", re.ASCII
)


class ClusterPosition(NamedTuple):
    """An event's position, plus a prefix of its cluster's id."""

    cluster_prefix: str
    position: Position

    def is_of(self, cluster_prefix: str) -> bool:
        """Whether this position is from the cluster with this prefix. `START` always is."""
        return self.cluster_prefix == cluster_prefix or self.position == START


def prefix_of(cluster_id: str) -> str:
    """Return the prefix of the cluster id that event positions contain.

    The prefix is all zeros if the cluster has not formed yet.
    """
    return cluster_id[:_PREFIX_CHARACTERS] or _NO_PREFIX


def format_position(position: Position, cluster_prefix: str) -> str:
    """The position as text, as in an event's `id:`."""
    return f"{_VERSION}-{cluster_prefix}-{position.index:x}-{position.offset:x}"


def _read(value: object) -> ClusterPosition:
    match = _PATTERN.fullmatch(value) if isinstance(value, str) else None
    if match is None:
        raise field_types.refused("must be the `id:` of an event")
    return ClusterPosition(match[1], Position(int(match[2], 16), int(match[3], 16)))


check = field_types.Check(_read, {"type": "string", "pattern": f"^{_PATTERN.pattern}$"})
