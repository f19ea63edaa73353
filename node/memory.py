"""A node's memory budget: its default quota, and the buffers that fit a quota.

A node needs memory for the program, for its state, and for buffers. docs/operating/sizing.md has
the same formula.
"""

from __future__ import annotations

import os
from dataclasses import replace

from quorate.base.system.limits import memory_bytes
from quorate.cluster import settings as full
from quorate.cluster.raft.log import SEGMENT_BYTES
from quorate.cluster.settings import ReplicaSettings

DEFAULT_BYTES_CAP = 4 << 30  # Enough for about seven million tasks.
NODES_VARIABLE = "QUORATE_NODES_ON_HOST"  # `quorate up` sets it for its nodes.
# An idle node takes 70 MiB. The rest is for requests, and for the pages of the program that a
# snapshot's writer copies.
PROGRAM_BYTES = 100 << 20
# Through copy-on-write, the forked process that writes a snapshot ends up with its own copy of most
# records. And the log may grow to half the size of a large snapshot.
STATE_COPIES = 3
# The buffers have their full sizes from the larger quota on, and shrink in proportion down to the
# smaller one. Below that, they would save little, and cause many snapshots and small files.
SMALL_QUOTA_BYTES = 16 << 20
LARGE_QUOTA_BYTES = 128 << 20
BUFFERS_PER_QUOTA = 2  # This includes what the allocator keeps of freed buffers.


def nodes_on_host() -> int:
    """Return how many nodes share this host's memory."""
    text = os.environ.get(NODES_VARIABLE, "")
    return max(1, int(text)) if text.isdecimal() else 1


def memory_bytes_default(*, nodes: int = 1) -> int:
    """Return the quota for one of *nodes* that share the host's or container's memory."""
    return quota_within(memory_bytes() // nodes)


def quota_within(node_bytes: int) -> int:
    """Return the largest quota with which a node needs at most *node_bytes*; 16 MiB to 4 GiB."""
    left = node_bytes - PROGRAM_BYTES
    with_small_buffers = left // (STATE_COPIES + BUFFERS_PER_QUOTA)
    with_full_buffers = (left - BUFFERS_PER_QUOTA * LARGE_QUOTA_BYTES) // STATE_COPIES
    return min(max(with_small_buffers, with_full_buffers, SMALL_QUOTA_BYTES), DEFAULT_BYTES_CAP)


def needed_bytes(quota: int, *, state_bytes: int) -> int:
    """Return how much memory a node may need while its state has up to *state_bytes*."""
    return PROGRAM_BYTES + STATE_COPIES * state_bytes + BUFFERS_PER_QUOTA * _clamped(quota)


def with_buffers(settings: ReplicaSettings) -> ReplicaSettings:
    """*settings* with buffers that fit its memory quota. Smaller sizes stay as they are."""
    quota = _clamped(settings.memory_bytes_max or LARGE_QUOTA_BYTES)
    if quota == LARGE_QUOTA_BYTES:
        return settings

    def fitted(given: int, full_size: int) -> int:
        return min(given, full_size * quota // LARGE_QUOTA_BYTES)

    return replace(
        settings,
        body_cache_bytes=fitted(settings.body_cache_bytes, full.BODY_CACHE_BYTES),
        pack_bytes=fitted(settings.pack_bytes, full.PACK_BYTES),
        kept_events=fitted(settings.kept_events, full.KEPT_EVENTS),
        # Small entries stay in memory until a snapshot, and so do all that were read at the start.
        segment_bytes=fitted(settings.segment_bytes, SEGMENT_BYTES),
        snapshot_bytes=fitted(settings.snapshot_bytes, full.LOG_BYTES),
        snapshot_entries=fitted(settings.snapshot_entries, full.SNAPSHOT_ENTRIES),
        tail_bytes=fitted(settings.tail_bytes, full.TAIL_BYTES),
        tail_entries=fitted(settings.tail_entries, full.TAIL_ENTRIES),
    )


def _clamped(quota: int) -> int:
    return min(max(quota, SMALL_QUOTA_BYTES), LARGE_QUOTA_BYTES)
