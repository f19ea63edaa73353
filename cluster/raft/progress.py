"""What a node knows of each peer: its connection, its disk, and how much of the log it has."""

from __future__ import annotations

import math
from collections.abc import Callable, ItemsView
from typing import Any

from quorate.cluster.raft.membership import Configuration, Stage


class PeerProgress:
    """The replication state of one peer. Only a leader uses the index and round fields."""

    __slots__ = (
        "_goal",
        "_goal_set_at",
        "has_clients_until",
        "held_index",
        "incarnation",
        "is_counted",
        "is_linked",
        "match_index",
        "matched_at",
        "may_lag",
        "next_index",
        "node",
        "round",
        "sent_at",
        "sent_commit",
        "snapshot_index",
        "unlinked_at",
    )

    def __init__(self, node: Any, next_index: int) -> None:
        self.node = node  # pysyncobj's object for this peer.
        self.incarnation = ""  # The id of the peer's disk, sent when the peer last connected.
        self.is_linked = False  # Whether there is a connection to the peer.
        self.unlinked_at = -math.inf  # When the last connection was closed.
        self.is_counted = False  # Whether the peer is a member whose votes and replies count.
        self.next_index = next_index  # The next entry to send.
        self.match_index = 0  # Up to this index, the peer's log is known to match the leader's.
        self.matched_at = 0.0  # When `match_index` last grew.
        self.may_lag = False  # Whether the peer has said that no client on it waits for entries.
        self.held_index = 0  # The highest index that the peer has acknowledged in this term.
        self.round = 0  # The newest heartbeat round that the peer has answered.
        self.sent_at = -math.inf  # When the leader last sent the peer a batch.
        self.sent_commit = 0  # The newest commit index that was sent to the peer.
        # The last entry of the snapshot from which the peer is catching up; 0 if there is none.
        self.snapshot_index = 0
        self.has_clients_until = -math.inf  # Until then, the peer is assumed to have clients.
        self._goal = 0  # The end of the log when the current catch-up round started.
        self._goal_set_at = -math.inf

    def forget(self) -> None:
        """Forget what is known of the peer's log."""
        self.match_index = self.held_index = self.round = self.sent_commit = self._goal = 0
        self.snapshot_index = 0
        self._goal_set_at = -math.inf

    def acknowledged(self, index: int) -> None:
        """Record that the peer has the log up to *index*. Ignore late messages (defect D2)."""
        self.match_index = max(self.match_index, index)
        self.held_index = max(self.held_index, index)
        self.next_index = max(self.next_index, index + 1)

    def has_caught_up(self, last_index: int, *, now: float, seconds: float) -> bool:
        """Whether the peer has the whole log or keeps up with it. Must be called repeatedly.

        If the log grows constantly, no follower ever has all of it. So a follower catches up in
        rounds: in each round, it gets the entries that existed when the round started. If a round
        takes less than *seconds*, the follower counts as caught up (dissertation, §4.2.1).
        """
        if self.match_index < self._goal:
            return False
        took = now - self._goal_set_at
        self._goal, self._goal_set_at = last_index, now
        return self.match_index >= last_index or took < seconds


class Roster:
    """All peers: members, learners, and other connected nodes."""

    def __init__(self, node_id: str, make_node: Callable[[str], Any]) -> None:
        self._node_id = node_id
        self._make_node = make_node
        self._all: dict[str, PeerProgress] = {}
        self._active: dict[str, PeerProgress] = {}
        self._members: tuple[str, ...] = ()
        self.learners: set[str] = set()
        self.is_complete = False  # Whether the cluster is formed and all peers' votes count.

    def __getitem__(self, peer: str) -> PeerProgress:
        return self._all[peer]

    def get(self, peer: str) -> PeerProgress | None:
        """What is known of *peer*, or None."""
        return self._all.get(peer)

    def items(self) -> ItemsView[str, PeerProgress]:
        """The peers that a leader replicates to, ordered by id."""
        return self._active.items()

    def active(self) -> list[str]:
        """The ids of the peers that a leader replicates to."""
        return list(self._active)

    def admit(self, configuration: Configuration, next_index: int) -> None:
        """Replicate to the members of *configuration* and to the learners."""
        self._members = tuple(m.id for m in configuration.members if m.id != self._node_id)
        for peer in (*self._members, *self.learners):
            self._get_or_add(peer, next_index)
        self._active = {peer: self._all[peer] for peer in sorted({*self._members, *self.learners})}
        for peer in [p for p, known in self._all.items() if not known.is_linked]:
            if peer not in self._active:
                del self._all[peer]
        self.recount(configuration)

    def recount(self, configuration: Configuration) -> None:
        """Recompute whose votes count, after a membership change or a new connection."""
        for peer, progress in self._all.items():
            progress.is_counted = configuration.counts(peer, progress.incarnation)
        self.is_complete = configuration.stage is Stage.FORMED and all(
            self._all[peer].is_counted for peer in self._members
        )

    def dismiss_learners(self) -> None:
        """Remove all learners. They must be added again by the next leader."""
        if not self.learners:
            return
        self.learners.clear()
        self._active = {peer: self._all[peer] for peer in sorted(self._members)}

    def connect(self, peer: str, incarnation: str, next_index: int) -> PeerProgress:
        """Record a new connection. Entries that were lost on the old one will be resent."""
        progress = self._get_or_add(peer, next_index)
        if progress.incarnation != incarnation:
            progress.incarnation = incarnation
            progress.forget()
            progress.next_index = next_index
        elif progress.held_index:
            # The peer's disk may have lost entries, so ask again which ones it has.
            progress.next_index = progress.held_index + 1
            progress.match_index = 0
        else:
            # Probe with an empty append: on a slow link, a large one takes long to be rejected.
            progress.next_index = next_index
        progress.is_linked = True
        return progress

    def unlink(self, peer: str) -> PeerProgress | None:
        """Record that the connection is closed."""
        progress = self._all.get(peer)
        if progress is not None:
            progress.is_linked = False
            if peer not in self._active:
                del self._all[peer]
        return progress

    def lead(self, next_index: int) -> None:
        """Reset all peers' progress: a new leader does not know which entries they have."""
        for progress in self._all.values():
            progress.next_index = next_index
            progress.forget()

    def fastest(self, count: int) -> list[PeerProgress]:
        """The *count* connected members with the longest logs. Ties go to the first to reply."""
        peers = [peer for peer in self._active.values() if peer.is_linked and peer.is_counted]
        peers.sort(key=_speed_rank)
        return peers[:count]

    def reached_by(
        self, configuration: Configuration, own_value: int, value: Callable[[PeerProgress], int]
    ) -> int:
        """The highest value, such as a heartbeat round, that a quorum of members has reached.

        *own_value* is this node's value.
        """
        reached = [own_value]
        for peer in self._members:
            progress = self._all[peer]
            counts = configuration.counts(peer, progress.incarnation)
            reached.append(value(progress) if counts else 0)
        reached.sort(reverse=True)
        return reached[configuration.votes_needed - 1]

    def _get_or_add(self, peer: str, next_index: int) -> PeerProgress:
        if peer not in self._all:
            self._all[peer] = PeerProgress(self._make_node(peer), next_index)
        return self._all[peer]


def _speed_rank(progress: PeerProgress) -> tuple[int, float]:
    return -progress.match_index, progress.matched_at
