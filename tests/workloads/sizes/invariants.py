"""Checks that frames, log entries and disks stay within their size limits.

It measures the bytes that nodes send and store, and takes no limit or parser from the product.
"""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Iterator
from itertools import islice
from typing import TYPE_CHECKING

from quorate.chaos.simulation.workload import Watcher
from quorate.cluster.state_machine.archive.records import Archive

if TYPE_CHECKING:
    from quorate.chaos.simulation.hosts.cluster import Cluster
    from quorate.chaos.simulation.hosts.node import SimulatedNode

FRAME = "no frame exceeds the limit"
ENTRY = "no log entry exceeds the limit"
DISK = "no node exceeds its disk quota"

FRAME_BYTES_MAX = 64 << 20
ENTRY_BYTES_MAX = 49 << 20
_LENGTH = struct.Struct("<I4x")  # What precedes each frame of a snapshot.
_MAGIC_BYTES = 4


class SizePromises(Watcher):
    """Checks the sizes. The limits are divided by `Plan.shrinks`, like those of the product."""

    def __init__(self, cluster: Cluster) -> None:
        self._nodes = cluster.nodes
        self._judge = cluster.judge
        self._network = cluster.network
        self._plan = cluster.plan
        self._entries = 0  # How many of the judge's entries it has measured.
        self._frame_bytes_max = FRAME_BYTES_MAX // cluster.plan.shrinks

    def check(self) -> None:
        """Check all that was sent or committed since the last check."""
        if self._network.largest_frame > self._frame_bytes_max:
            self._judge.broken(FRAME, f"a node has sent {self._network.largest_frame:,} bytes")
        # A block travels in one frame, but only in the rare case that a node lacks it.
        for replica in (node.replica for node in self._nodes if node.replica is not None):
            for block in replica.machine.state.of(Archive).blocks.values():
                if block.body.size > self._frame_bytes_max:
                    self._judge.broken(FRAME, f"a block has {block.body.size:,} bytes")
        for index, applied in islice(self._judge.ledger.items(), self._entries, None):
            self._entries += 1
            if (size := len(applied.command or b"")) > ENTRY_BYTES_MAX // self._plan.shrinks:
                self._judge.broken(ENTRY, f"entry {index} has {size:,} bytes")

    def disk_changed(self, node: SimulatedNode) -> None:
        """Check the files of *node*. Only plans that shrink the log can keep a small quota."""
        disk = node.host.disk
        used = sum(len(file.content) for file in disk.files.values())
        if self._plan.shrinks > 1 and used > max(self._plan.disk_quotas, default=used):
            kinds: Counter[str] = Counter()
            for name, file in disk.files.items():
                kinds[name.rpartition(".")[2]] += len(file.content)
            self._judge.broken(DISK, f"{node.name} has {used:,} bytes: {kinds.most_common(3)}")
        for name, file in disk.files.items():
            if name.endswith(".snapshot") and not disk.damage:
                size = max(_frame_sizes(file.content), default=0)
                if size > self._frame_bytes_max:
                    self._judge.broken(FRAME, f"{name} of {node.name} has one of {size:,} bytes")


def _frame_sizes(snapshot: bytearray) -> Iterator[int]:
    at = _MAGIC_BYTES
    while at + _LENGTH.size <= len(snapshot):
        (size,) = _LENGTH.unpack_from(snapshot, at)
        at += _LENGTH.size + size
        if at <= len(snapshot):
            yield size
