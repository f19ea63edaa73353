"""Leader elections: pre-votes, votes and leadership transfer.

Because of pre-votes, a node whose event loop stalled, or whose network was down, cannot replace a
healthy leader (Raft dissertation, §9.6). A node that still hears from its leader refuses to vote
(§4.2.3). Leadership transfer is described in §3.10. Builds on `disk_copies.py`.

Each `_rule_…` method handles one type of message, and returns whether pysyncobj gets it too.
"""

from __future__ import annotations

from quorate.base.crash_points import reach
from quorate.cluster.raft.disk_copies import DiskComparison
from quorate.cluster.raft.disk_records import Position
from quorate.cluster.raft.interfaces import EngineSettings, Message

# After the leader has died, the members start their pre-votes this many seconds apart.
_STAGGER_SECONDS = 0.03


class Elector(DiskComparison):
    """The part of the engine that holds elections."""

    def __init__(self, settings: EngineSettings) -> None:
        # The members whose states cannot be trusted, this node included. They vote, but leave the
        # leadership to others.
        self.unfit: set[str] = set()
        self._is_log_needed = False  # Whether a candidate lacks entries that this node has.
        self._votes: set[str] = set()  # The members that voted for this node in its election.
        self._grants: set[str] = set()  # The members that granted the current pre-vote.
        self._prevote_term = 0  # The term of the current pre-vote; 0 if there is none.
        # Unanswered pre-vote requests, and when they were received: see `_process_deferred`.
        self._deferred: dict[str, tuple[float, Message]] = {}
        self._is_forced = False  # Whether this node campaigns because of a leadership transfer.
        self._transfer_to: str | None = None
        self._transfer_until = 0.0
        self._leader_heard_at = float("-inf")
        # Whether the leader has stepped down or disconnected since this node last heard from it.
        self._is_leader_gone = False
        super().__init__(settings)
        self._random = settings.random
        # A node that just started begins a pre-vote without waiting a full election timeout. This
        # is harmless, because a pre-vote does not disturb an existing leader.
        self.set_election_deadline(self.clock() + self.timing.heartbeat * (1 + settings.random()))

    @property
    def is_out(self) -> bool:
        """Whether this node is out of service, because its state cannot be trusted."""
        return self.node_id in self.unfit

    def begin(self) -> None:
        """Set the first election deadline, letting a member with a newer log campaign first.

        Raft itself does not need this order. It helps if disks have lost entries without any member
        noticing, because the member with the newest log is the most likely to still have those
        entries.
        """
        # The random wait keeps nodes that start at the same time from splitting the votes.
        wait = self.timing.heartbeat * self._random()
        if self.has_newer_peer:
            wait = self.timing.joint_start
        self.set_election_deadline(max(self.election_deadline, self.clock() + wait))

    def peer_disconnected(self, peer: str) -> None:
        """Record a broken connection. If *peer* is the leader, start a pre-vote soon."""
        self.update_records()
        super().peer_disconnected(peer)
        if peer == self.leader and not self.is_leader:
            # A lost connection usually means that the leader's process died. The members stagger
            # their pre-votes to avoid a split vote. If the leader is alive, pre-votes do not
            # disturb it.
            self._is_leader_gone = True
            survivors = sorted({*self._roster.active(), self.node_id} - {peer})
            soon = self.clock() + _STAGGER_SECONDS * survivors.index(self.node_id)
            self.set_election_deadline(min(self.election_deadline, soon))

    def hand_over(self, peer: str | None) -> bool:
        """Transfer leadership to *peer*, or if it is None, to the member with the newest log.

        Returns False if that is impossible. This node accepts no commands during the transfer.
        After one election timeout, the transfer is given up (dissertation, §3.10).
        """
        candidates = [
            (progress.match_index, id_)
            for id_, progress in self._roster.items()
            if progress.is_linked and progress.is_counted and id_ not in self.unfit
        ]
        if peer is not None:
            candidates = [candidate for candidate in candidates if candidate[1] == peer]
        if not self.is_leader or not candidates:
            return False
        self._transfer_to = max(candidates)[1]
        self._transfer_until = self.clock() + self.timing.election_min
        return True

    @property
    def transfer_target(self) -> str | None:
        """The member to which this node is transferring leadership."""
        return self._transfer_to

    def on_campaign(self) -> None:
        self._votes.clear()

    def on_elected(self) -> None:
        reach("engine.elected")
        self._transfer_to = None
        self._led_term = self.term
        self._roster.lead(self.log.last_index + 1)

    def on_follow(self) -> None:
        if self.is_leader:
            # Record how much of the log each member has, so that the next leader can learn it.
            self.update_records()
        self._transfer_to = None
        self._roster.dismiss_learners()

    def lead(self) -> None:
        super().lead()
        self._maintain_members()

    def heard_leader_until(self, when: float) -> None:
        """Record that the previous leader was active until *when* and no longer leads."""
        self._leader_heard_at = when
        self._is_leader_gone = True

    def _hears_a_leader(self) -> bool:
        silence = self.clock() - self._leader_heard_at
        is_heard = not self._is_leader_gone and silence < self.timing.election_min
        return self.is_leader or is_heard

    def _heard_the_leader(self) -> None:
        self._leader_heard_at = self.clock()
        self._is_leader_gone = self._is_log_needed = False
        self._prevote_term = 0

    def _check_election_timeout(self) -> None:
        """Start a pre-vote when the election deadline passes. pysyncobj itself has no pre-vote."""
        if self._deferred and not self._hears_a_leader():
            self._process_deferred()
        if self.is_leader or self.election_deadline > self.clock():
            return
        self.reset_election_deadline()
        self.forget_leader()
        if not self.is_member or self.is_recovering:
            return
        # A node that is out of service campaigns only if other candidates lack its entries.
        if self.is_out and not self._is_log_needed:
            return
        self._prevote_term = self.term + 1
        self._grants.clear()
        last_term, last_index = self.end
        request = {
            "type": "pre_vote",
            "term": self._prevote_term,
            "last_log_index": last_index,
            "last_log_term": last_term,
        }
        for peer in self._roster.active():
            self.dispatch(peer, dict(request))
        self._campaign_if_granted()

    def _rule_pre_vote(self, peer: str, message: Message) -> bool:
        if message["term"] <= self.term:
            self._reject_stale(peer)
        elif self._hears_a_leader():
            self._deferred[peer] = (self.clock(), message)
        else:
            self._consider(peer, message)
        return False

    def _process_deferred(self) -> None:
        """Process pre-vote requests that were deferred because the leader still seemed alive.

        A peer may notice the leader's death and ask for a pre-vote while this node still considers
        the leader alive. The peer would ask again only after an election timeout. So this node
        keeps the request for that long, and replies as soon as it no longer hears from the leader.
        """
        deferred, self._deferred = self._deferred, {}
        oldest = self.clock() - self.timing.election_min
        for peer, (asked_at, message) in deferred.items():
            if asked_at >= oldest and message["term"] > self.term:
                self._consider(peer, message)

    def _consider(self, peer: str, message: Message) -> None:
        """Grant *peer* its pre-vote if its log is at least as new as this node's.

        If two nodes ask at the same time and grant each other's requests, both campaign and split
        the votes. To prevent this, the node with the older log gives up its own pre-vote; if both
        logs are equal, the node with the higher id gives up. A node always gives up before the
        peer's grant reaches it, because the peer sent its own request before that grant, on the
        same connection.
        """
        mine, theirs = self.vote_threshold, _log_end_of(message)
        if theirs < mine:
            self._is_log_needed = True
            # The peer cannot win. If this node is next in the staggered order, it starts at once.
            if self._is_leader_gone and self.election_deadline <= self.clock() + _STAGGER_SECONDS:
                self.set_election_deadline(self.clock())
            return
        if theirs > mine or peer < self.node_id:
            self._prevote_term = 0
        reach("engine.before_pre_vote_granted")
        self.dispatch(peer, {"type": "pre_vote_granted", "term": message["term"]})
        self._delay_own_election()

    def _delay_own_election(self) -> None:
        """Delay this node's own election while another node may be about to win."""
        earliest = self.clock() + self.timing.heartbeat
        self.set_election_deadline(max(self.election_deadline, earliest))

    def _rule_pre_vote_granted(self, peer: str, message: Message) -> bool:
        if message["term"] == self._prevote_term == self.term + 1 and self._roster[peer].is_counted:
            self._grants.add(peer)
            self._campaign_if_granted()
        return False

    def _rule_vote_request(self, peer: str, message: Message) -> bool:
        if message["term"] < self.term:
            self._reject_stale(peer)
            return False
        # A voter that recently heard from its leader does not vote for another node (dissertation,
        # §4.2.3), unless that leader asked for the election.
        if self._hears_a_leader() and not message["forced"]:
            return False
        # pysyncobj compares only the present log. This disk may have lost entries, so also refuse
        # a candidate that lacks those.
        if _log_end_of(message) < self.former_end:
            if message["term"] > self.term:
                self.step_down(message["term"])
            return False
        self._delay_own_election()
        reach("engine.before_vote")
        return True

    def _rule_vote(self, peer: str, message: Message) -> bool:
        """Count at most one vote from each member, and none from other nodes (defect D13)."""
        if message["from_term"] == message["term"] == self.term and self.is_candidate:
            self.note_term(peer, self.term)
            if self._roster[peer].is_counted:
                self._votes.add(peer)
            if len(self._votes) + 1 >= self.configuration.votes_needed:
                self.lead()
        return False

    def _rule_campaign(self, peer: str, message: Message) -> bool:
        """Start an election at once, because the leader is transferring leadership to this node."""
        may_lead = self.is_member and not self.is_recovering and not self.is_out
        if message["term"] == self.term and peer == self.leader and may_lead:
            self._is_forced = True  # `Engine.dispatch` copies this into the vote requests.
            self._campaign()
            self._is_forced = False
        return False

    def _rule_stale_term(self, _peer: str, message: Message) -> bool:
        if message["from_term"] > self.term:
            reach("engine.before_step_down")
            self.step_down(message["from_term"])
        return False

    def _reject_stale(self, peer: str) -> None:
        """Tell *peer* that its term is outdated. pysyncobj would not reply (defect D12)."""
        self.dispatch(peer, {"type": "stale_term"})

    def _continue_transfer(self, peer: str) -> None:
        if self.clock() > self._transfer_until:
            self._transfer_to = None
        elif self.match_index(peer) == self.log.last_index:
            reach("engine.before_hand_over")
            # This must not wait for the disk, which may be the reason for the transfer.
            self.dispatch(peer, {"type": "campaign", "term": self.term}, is_urgent=True)

    def _campaign_if_granted(self) -> None:
        if self._prevote_term and len(self._grants) + 1 >= self.configuration.votes_needed:
            self._prevote_term = 0
            self._campaign()

    def _campaign(self) -> None:
        reach("engine.before_campaign")
        self.hold_election()
        reach("engine.after_campaign")


def _log_end_of(message: Message) -> Position:
    """The term and index of the candidate's last log entry, as given in its request."""
    return message["last_log_term"], message["last_log_index"]
