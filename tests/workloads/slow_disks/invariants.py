"""Checks that a leader transfers leadership if its disk is slow, and only if that can help.

The checks read the true speeds of the simulated disks, which the product can only estimate.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from quorate.chaos.simulation.hosts.cluster import Cluster
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.chaos.simulation.workload import Watcher

SLOW_SECONDS = 0.1
SLOWER_FACTOR = 10  # A leader must give way if it is this much slower than a majority.
# The leader may need this many writes, or this much time in writes, to notice that it is slow.
WRITES_MAX = 5
SECONDS_MAX = 5.0
# A transfer to fast members that have the whole log takes at most this share of one slow write.
TRANSFER_SHARE_MAX = 0.75
TIMED_WRITE_SECONDS = 0.25  # With faster writes, ticks are too rare to time a transfer.
TICK_SECONDS_MAX = 0.05  # A longer time between two ticks means that the process was frozen.


@dataclass(slots=True)
class _Leadership:
    """What is known about one node's current term as the leader."""

    term: int
    transfers: int  # The node's count of transfers because of its disk.
    durable_index: int = 0
    sync_seconds: float = 0.0  # The least time that the node's last write took.
    slow_writes: int = 0  # Its slow writes in a row, while a healthy majority was much faster.
    was_slower: bool = False  # Whether a majority's disks were faster at any time.
    ticked_at: float = 0.0
    is_transferring: bool = False  # Whether a transfer because of the disk is in progress.
    waited_seconds: float = 0.0  # For how long nothing has stood in the way of that transfer.


class SlowLeaders(Watcher):
    """Follows each leader's writes."""

    def __init__(self, cluster: Cluster) -> None:
        self._world = cluster.world
        self._judge = cluster.judge
        self._health = cluster.judge.health
        self._latency_seconds = cluster.plan.latency[1]
        self._leaders: dict[str, _Leadership] = {}

    def leader_ticked(self, leader: SimulatedNode) -> None:
        for rule, what in self._check_tick(leader, self._judge.nodes):
            self._judge.broken(rule, what)

    def _check_tick(
        self, leader: SimulatedNode, nodes: Sequence[SimulatedNode]
    ) -> Iterator[tuple[str, str]]:
        """Update the record of *leader* after a tick, and check its transfers and slow writes."""
        assert leader.replica is not None
        engine, transfers = leader.replica.engine, leader.replica.slow_disk_transfers
        record = self._leaders.get(leader.name)
        if record is None or record.term != engine.term:
            record = self._leaders[leader.name] = _Leadership(engine.term, transfers)
        if transfers > record.transfers and not record.was_slower:
            yield (
                "a leader gives way only to faster disks",
                f"{leader.name} began a transfer, but no majority has faster disks",
            )
        record.is_transferring |= transfers > record.transfers
        record.transfers = transfers
        low, high = leader.host.disk.sync_seconds
        others = [n for n in nodes if n is not leader and engine.configuration.member(n.name)]
        needed = engine.configuration.votes_needed
        # A generous bound: the leader's slowest write takes over twice a member's fastest.
        faster = sum(high > 2 * n.host.disk.sync_seconds[0] for n in others)
        record.was_slower |= faster >= needed
        yield from self._check_transfer(leader, others, record)
        if engine.log.durable_index == record.durable_index:
            return  # No write has finished since the last tick.
        record.durable_index = engine.log.durable_index
        is_outpaced = low >= SLOW_SECONDS and self._count_fast(leader, others) >= needed
        is_still_slow = is_outpaced and low == record.sync_seconds
        record.slow_writes = record.slow_writes + 1 if is_still_slow else 0
        record.sync_seconds = low
        if record.slow_writes > max(WRITES_MAX, SECONDS_MAX / low):
            yield (
                "a leader with a slow disk gives way",
                f"{leader.name} still leads after {record.slow_writes} writes of {low:g} s or more",
            )

    def _check_transfer(
        self, leader: SimulatedNode, others: Sequence[SimulatedNode], record: _Leadership
    ) -> Iterator[tuple[str, str]]:
        """Time a transfer in *record*, and check that it ends sooner than a slow write could."""
        assert leader.replica is not None
        engine, low = leader.replica.engine, leader.host.disk.sync_seconds[0]
        now = self._world.now
        seconds = min(now - record.ticked_at, TICK_SECONDS_MAX)
        record.ticked_at = now
        record.is_transferring &= not engine.is_serving
        is_unhindered = (
            record.is_transferring
            and low >= TIMED_WRITE_SECONDS
            and self._count_fast(leader, others) == len(engine.configuration.members) - 1
            and all(engine.match_index(node.name) == engine.log.last_index for node in others)
        )
        record.waited_seconds = record.waited_seconds + seconds if is_unhindered else 0.0
        if record.waited_seconds > TRANSFER_SHARE_MAX * low:
            yield (
                "a transfer does not wait for the slow disk",
                f"{leader.name} still leads after {record.waited_seconds:.2f} s of its transfer",
            )

    def _count_fast(self, leader: SimulatedNode, others: Sequence[SimulatedNode]) -> int:
        """How many healthy members acknowledge an entry much sooner than *leader* writes it."""
        limit = leader.host.disk.sync_seconds[0] / SLOWER_FACTOR
        return sum(
            self._health.reaches(leader, node)
            and node.host.disk.sync_seconds[1] + self._latency_seconds <= limit
            for node in others
        )
