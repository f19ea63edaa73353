"""Which bodies a snapshot needs, read from its frames without loading its state."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property
from typing import Self

import msgpack

from quorate.base.backups import body_frames
from quorate.base.values.payloads import Stored
from quorate.cluster.bodies.manifests import ManifestIndex, manifests_in
from quorate.cluster.bodies.pack import References
from quorate.cluster.state_machine.packing import Manifest
from quorate.cluster.state_machine.snapshot.format import HEADER

_HEADER_FRAME = 2  # The first frame has the snapshot's place in the log.
_HEADER_START = 4  # After the section's number and name, the version and the hash.


class LiveList:
    """The references of one snapshot. Feed it all frames before you read it."""

    def __init__(self) -> None:
        self.newest_body = 0  # The snapshot says nothing about bodies with higher numbers.
        self.carried: dict[Stored, bytes] = {}  # The bodies that are in the snapshot itself.
        self._parts: list[bytes] = []
        self._manifests: list[Manifest] = []
        self._frames = 0

    @classmethod
    def of(cls, frames: Iterable[bytes]) -> Self:
        """Read the list from the contents of all frames of a snapshot."""
        live = cls()
        for frame in frames:
            live.feed(frame)
        return live

    def feed(self, frame: bytes) -> None:
        """Read the content of the next frame."""
        self._frames += 1
        if self._frames == _HEADER_FRAME:
            header = dict(zip(HEADER, msgpack.unpackb(frame)[_HEADER_START:], strict=False))
            self.newest_body = header.get("newest_body", 0)
        elif body_frames.is_live_list(frame):
            self._parts.append(frame[body_frames.PREFIX_BYTES :])
        elif body_frames.is_bodies(frame):
            self.carried.update(body_frames.unpack_bodies(frame))
        else:
            self._manifests += manifests_in(frame)

    @cached_property
    def archived(self) -> ManifestIndex:
        """The lists of the bodies to which archived tasks refer."""
        return ManifestIndex(self._manifests)

    @cached_property
    def references(self) -> References:
        """All bodies to which the state itself refers, and all that the snapshot carries."""
        parts, self._parts = self._parts, []
        return References(b"".join(parts))
