"""Tracks which members may vote, according to the newest configuration in the log.

A configuration takes effect when it is appended and is undone when it is truncated; `membership.py`
has the rules. Builds on `pysyncobj_adapter.py`.
"""

from __future__ import annotations

from hashlib import blake2b

from quorate.base.crash_points import reach
from quorate.cluster.raft.interfaces import EngineSettings
from quorate.cluster.raft.membership import Configuration, Member, Stage, unpack
from quorate.cluster.raft.progress import Roster
from quorate.cluster.raft.pysyncobj_adapter import Peer, SyncObjAdapter
from quorate.cluster.raft.segments import Entry


class MemberTracking(SyncObjAdapter):
    """The part of the engine that tracks each member's connection, disk and log position."""

    def __init__(self, settings: EngineSettings) -> None:
        self.incarnation = settings.memory.incarnation
        # `_base` is the configuration that is in effect if the log contains none.
        self.configuration = self._base = settings.start.configuration
        self._formed_index = 0  # The entry that formed the cluster; 0 if a snapshot contains it.
        self._adopted: Entry | None = None  # The log entry that `configuration` was read from.
        self._hooks = settings.hooks
        self._roster = Roster(settings.memory.node_id, Peer)
        super().__init__(settings)
        self._adopt_configuration()

    @property
    def is_member(self) -> bool:
        """Whether this node's vote counts."""
        return self.configuration.counts(self.node_id, self.incarnation)

    def match_index(self, peer: str) -> int | None:
        """The last index at which *peer* is known to match the leader; None on a follower."""
        progress = self._roster.get(peer)
        return progress.match_index if self.is_leader and progress is not None else None

    def connected_voters(self) -> list[str]:
        """The other members that are connected and whose votes count."""
        return [id_ for id_, peer in self._roster.items() if peer.is_linked and peer.is_counted]

    def has_new_disk(self, member: Member) -> bool:
        """Whether *member* is known to run with another disk than the configuration names."""
        is_self = member.id == self.node_id
        disk = self.incarnation if is_self else self.incarnation_of(member.id)
        return disk is not None and not self.configuration.counts(member.id, disk)

    @property
    def may_send_early(self) -> bool:
        """Whether entries may be sent before this node's own disk has them.

        False if this node is the only voting member. In that case an entry counts as committed
        before it is on any disk, so a learner that received the entry early would apply it too
        soon.
        """
        return self.is_leader and self.configuration.votes_needed > 1

    @property
    def is_formed(self) -> bool:
        """Whether the cluster is formed, and this node has applied the entry that formed it."""
        is_applied = self.applied_index >= self._formed_index
        return self.configuration.stage is Stage.FORMED and is_applied

    # Connections.

    def peer_connected(self, peer: str, incarnation: str) -> None:
        """Record a new connection to *peer*. Messages on the old one may have been lost."""
        progress = self._roster.connect(peer, incarnation, self.log.last_index + 1)
        self._roster.recount(self.configuration)
        if self.configuration.member(peer) is not None:
            self.set_linked(progress.node, is_linked=True)
        if self.is_leader:
            self._push_matches()
            self.replicate_soon()

    def peer_disconnected(self, peer: str) -> None:
        """Record that the connection to *peer* broke."""
        progress = self._roster.unlink(peer)
        if progress is not None:
            progress.unlinked_at = self.clock()
            self.set_linked(progress.node, is_linked=False)

    # These methods change the membership, one member at a time. A change takes effect as soon as it
    # is appended (Raft dissertation, §4.1).

    @property
    def is_changing(self) -> bool:
        """Whether a configuration is appended but not yet committed (see defect D3)."""
        entries = self.log.configurations
        return bool(entries) and entries[-1][1] > self.commit_index

    def learn(self, peer: str) -> None:
        """Let *peer* catch up without a vote, until a configuration makes it a member."""
        self._roster.learners.add(peer)
        self._adopt_configuration()

    def forget(self, peer: str) -> None:
        """Stop sending to the learner *peer*."""
        self._roster.learners.discard(peer)
        self._adopt_configuration()

    def has_caught_up(self, peer: str) -> bool:
        """Whether *peer* is connected and keeps up with this leader's log."""
        progress = self._roster.get(peer)
        if not self.is_leader or progress is None or not progress.is_linked:
            return False
        return progress.has_caught_up(
            self.log.last_index, now=self.clock(), seconds=self.timing.election_min
        )

    def incarnation_of(self, peer: str) -> str | None:
        """The disk incarnation that *peer* sent when it connected; None if it is not connected."""
        progress = self._roster.get(peer)
        return progress.incarnation if progress is not None and progress.is_linked else None

    def change(self, configuration: Configuration) -> tuple[int, int]:
        """Append *configuration*. All earlier configurations must be committed."""
        assert self.has_applied_own_term(), (
            "the leader must apply its no-op before it changes members (Raft dissertation, §4.1)"
        )
        assert not self.is_changing, "only one member may change at a time (defect D3)"
        reach("engine.before_change")
        position = self._append(configuration.pack())
        self._adopt_configuration()
        reach("engine.after_change")
        return position

    def configuration_at(self, index: int) -> Configuration:
        """The configuration in effect at the entry *index*."""
        earlier = [command for command, at, _ in self.log.configurations if at <= index]
        return unpack(earlier[-1]) if earlier else self._base

    def _append(self, command: bytes) -> tuple[int, int]:
        assert self.is_leader, "only the leader may append entries"
        index, term = self.log.last_index + 1, self.term
        self.log.add(command, index, term)
        return index, term

    def _adopt_configuration(self) -> None:
        """Use the newest configuration in the log, after an append or a truncation."""
        entries = self.log.configurations
        self._adopted = entries[-1] if entries else None
        configuration = unpack(entries[-1][0]) if entries else self._base
        self._roster.admit(configuration, self.log.last_index + 1)
        self.set_members(
            {self._roster[m.id].node for m in configuration.members if m.id != self.node_id},
            {progress.node for _, progress in self._roster.items() if progress.is_linked},
        )
        formed = (index for command, index, _ in entries if unpack(command).stage is Stage.FORMED)
        is_formed_in_snapshot = self._base.stage is Stage.FORMED
        self._formed_index = 0 if is_formed_in_snapshot else next(formed, 0)
        changed = configuration != self.configuration
        self.configuration = configuration
        self._push_matches()
        if changed:
            reach("engine.before_configured")
            self._hooks.configured(configuration)

    def _adopt_configuration_if_changed(self) -> None:
        entries = self.log.configurations
        if (entries[-1] if entries else None) is not self._adopted:
            self._adopt_configuration()

    def _push_matches(self) -> None:
        """Pass each member's match index to pysyncobj.

        Until the cluster is `FORMED`, an entry is committed only when all members have it. To
        enforce this, the lowest match index is reported for every member.
        """
        is_formed = self.configuration.stage is Stage.FORMED
        others = [m for m in self.configuration.members if m.id != self.node_id]
        held_by_all = min((self._roster[m.id].match_index for m in others), default=0)
        for member in others:
            progress = self._roster[member.id]
            match = progress.match_index if progress.is_counted else 0
            self.set_match(progress.node, match if is_formed else held_by_all)

    def _maintain_members(self) -> None:
        """As the leader, form the cluster, and readmit members that return with a new disk."""
        if self.is_changing:
            return
        if self.configuration.stage is Stage.UNFORMED:
            self._form()
        elif not self.has_applied_own_term():
            return
        elif self.configuration.stage is Stage.FORMING:
            reach("engine.before_formed")
            # The previous configuration is committed, so all members have stored it.
            self._append(self.configuration.formed().pack())
            self._adopt_configuration()
        else:
            self._readmit()

    def _form(self) -> None:
        incarnations = {id_: progress.incarnation for id_, progress in self._roster.items()}
        incarnations[self.node_id] = self.incarnation
        if all(incarnations.get(member.id) for member in self.configuration.members):
            names = repr(sorted(incarnations.items())).encode()
            generated_id = blake2b(names, digest_size=8, person=b"quorate-cluster").hexdigest()
            # A cluster that was restored from a backup already has an id.
            cluster_id = self.configuration.cluster_id or generated_id
            reach("engine.before_forming")
            self._append(self.configuration.bound(incarnations, cluster_id=cluster_id).pack())
            self._adopt_configuration()

    def _readmit(self) -> None:
        """Readmit a member that returned with a new disk, in two steps.

        First, the leader appends a configuration without a disk incarnation for this member. The
        member's acknowledgements do not count, so only the other members can commit this
        configuration, and they will not do so for a deposed leader. Once the member has caught up,
        a second configuration records its new incarnation.

        With a single step, the old majority (with the lost disk) and the new one (with the new
        disk) might not overlap. A deposed leader could then count the new disk towards its majority
        and commit conflicting entries.
        """
        for member in self.configuration.members:
            incarnation = self.incarnation_of(member.id)
            if incarnation is None or incarnation == member.incarnation:
                continue
            if member.incarnation:
                reach("engine.before_unbinding")
                self.change(self.configuration.with_member(member._replace(incarnation="")))
                return
            if self.has_caught_up(member.id):
                bound = member._replace(incarnation=incarnation)
                reach("engine.before_binding")
                self.change(self.configuration.with_member(bound))
                return
