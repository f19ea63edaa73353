"""Scripted fault sequences for workload profiles. Random faults rarely cause these situations.

A fault's arguments are those of the function in `injector.py` that has the name of its kind. For
`crash`: the node, the crash point, at which pass it dies, the seconds until its restart, and how.
For `slow_way`: the source, the target, and the least and the greatest delay in seconds.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.chaos.simulation.faults.fault import LEADER, Fault
from quorate.chaos.simulation.hosts.clock import Rng


def late_replies(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """A deposed leader leads again, and then gets delayed replies to messages of its earlier term.

    All followers but one lose their connections to the leader. They elect another leader, which
    soon transfers leadership back to the first leader. The remaining follower notices neither
    election, and its replies are delayed.
    """
    leader, follower = rng.sample(names, 2)
    others = [name for name in names if name not in (leader, follower)]
    yield Fault(at, "change_leader", (leader,))
    at += 0.2
    yield Fault(at, "slow_way", (follower, leader, 1.0, 1.5))
    for other in others:
        yield Fault(at, "slow_way", (other, follower, 0.9, 1.0))
    at += rng.uniform(0.0, 0.3)
    for other in others:
        yield Fault(at, "reset", (leader, other))
    at += rng.uniform(0.1, 0.4)
    yield Fault(at, "change_leader", (leader,))
    yield Fault(at + rng.uniform(1.5, 3.0), "heal", ("slow_way",))


def late_vote(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """A late vote from an earlier election reaches a node that is standing for election again.

    The second election starts because the leader asks this node to take over. That request is
    delayed, so by the time it arrives, the leader has given up the transfer and has committed more
    entries.
    """
    candidate, leader, voter = rng.sample(names, 3)
    yield Fault(at, "change_leader", (leader,))
    at += 0.3
    yield Fault(at, "slow_way", (voter, candidate, 1.5, 1.7))
    yield Fault(at + 0.01, "change_leader", (candidate,))
    at += rng.uniform(0.1, 0.3)
    yield Fault(at, "change_leader", (leader,))
    at += rng.uniform(0.1, 0.3)
    yield Fault(at, "slow_way", (leader, candidate, 0.6, 0.8))
    yield Fault(at + 0.01, "change_leader", (candidate,))
    yield Fault(at + 2.5, "heal", ("slow_way",))


def restart_unnoticed(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """A leader restarts so quickly that an isolated follower does not notice.

    The follower has proposals that it has not yet seen applied, and sends them again to the
    leader's new process.
    """
    leader, follower = rng.sample(names, 2)
    yield Fault(at, "change_leader", (leader,))
    at += 0.4
    for other in names:
        if other not in (leader, follower):
            yield Fault(at, "slow_way", (other, follower, 1.0, 1.5))
    at += rng.uniform(0.1, 0.4)
    yield Fault(at, "crash", (leader, "driver.after_durable_delivery", 1, 0.01, "kill"))
    yield Fault(at + 1.5, "heal", ("slow_way",))


def crash_successor(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """The target of a leadership transfer dies before it requests votes.

    It has already raised its term, so it restarts with a later term than the other nodes.
    """
    leader, successor = rng.sample(names, 2)
    yield Fault(at, "change_leader", (leader,))
    at += 0.5
    yield Fault(at, "crash", (successor, "driver.after_durable", 1, 0.2, "kill"))
    yield Fault(at, "change_leader", (successor,))


def cut_one_follower(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """Only one node loses its connection to the leader, briefly or for longer."""
    one = rng.choice(names)
    if rng.random() < 0.5:
        yield Fault(at, "cut", (LEADER, one))
        yield Fault(at + rng.uniform(1.0, 4.0), "heal", ("cut",))
    yield Fault(at, "reset", (LEADER, one))


def depose_unnoticed(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """The followers elect a new leader; the old leader is isolated and does not notice this yet."""
    for name in names:
        yield Fault(at, "reset", (LEADER, name))
    yield Fault(at + 0.01, "isolate", (LEADER,))
    yield Fault(at + rng.uniform(0.5, 1.5), "heal", ("isolate",))


def figure_eight(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """Figure 8 of the Raft paper: an old term's entry can be lost even if a majority has it.

    Two leaders die, each with an entry that no other node has. The first leader returns, leads
    again, and sends its entry to its only follower. Both nodes die before that follower has stored
    an entry of the new term. The second leader restarts before the first, and has an entry of a
    later term at the same index.

    Startup affects the timing of these faults: if a node starts while another node is down, it
    waits a second for that node before it votes or replicates.
    """
    first, *others = rng.sample(names, 3)
    # Of these two nodes, the one whose name sorts first is the first to stand for election.
    second, follower = sorted(others)
    yield Fault(at, "change_leader", (first,))
    at += rng.uniform(0.3, 0.6)
    back = rng.uniform(0.4, 0.6)
    # A leader sends an entry before writing it to its own disk. The other nodes must not receive
    # the entry, so isolate the leader before it dies. The other nodes notice the crash once the
    # network is healed.
    yield Fault(at, "isolate", (first,))
    yield Fault(at + 0.03, "crash", (first, "driver.after_durable", 1, back, "kill"))
    at += 0.25
    yield Fault(at, "heal", ("isolate",))
    for other in others:
        yield Fault(at + 0.01, "reset", (first, other))
    yield Fault(at + 0.02, "crash", (second, "driver.after_durable", 2, 3.0, "kill"))
    # Kill the follower just before its third disk write. The first write stores its vote, and the
    # second stores the old entry. The third would store the entry of the new term.
    yield Fault(at + 0.15, "crash", (follower, "driver.before_generation", 3, 1.0, "kill"))
    yield Fault(at + 0.15, "crash", (first, "engine.after_apply", 1, 4.0, "kill"))


def fall_behind(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """A leader dies while its snapshot is newer than its follower's. The third node is isolated.

    The sequence begins by restarting the leader, because a restarted node takes its next snapshot
    sooner. Later the follower is killed just before the leader, so the follower lacks the leader's
    last entries. After its restart, the follower does not know how much of its log is committed.
    """
    leader, follower, behind, *_ = rng.sample(names, len(names))
    yield Fault(at, "kill", (leader,))
    at += 0.1
    yield Fault(at, "start_all")
    at += 0.3
    yield Fault(at, "change_leader", (leader,))
    at += rng.uniform(0.1, 0.3)
    yield Fault(at, "isolate", (behind,))
    at += rng.uniform(0.1, 0.6)
    yield Fault(at, "kill", (follower,))
    at += rng.uniform(0.02, 0.1)
    yield Fault(at, "kill", (leader,))
    at += 0.1
    yield Fault(at, "start_all")
    yield Fault(at + rng.uniform(0.5, 1.5), "heal", ("isolate",))


def strand_leader(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """An isolated leader appends entries, dies, and restarts soon after the next election.

    After its restart, it does not know how much of its log is committed. So it may be sent a
    snapshot although its log has later entries, which were never committed.
    """
    leader = rng.choice(names)
    yield Fault(at, "change_leader", (leader,))
    at += rng.uniform(0.1, 0.4)
    yield Fault(at, "isolate", (leader,))
    at += rng.uniform(0.2, 0.4)
    yield Fault(at, "kill", (leader,))
    yield Fault(at + 0.01, "heal", ("isolate",))
    for name in names:
        if name != leader:
            yield Fault(at + 0.02, "reset", (leader, name))
    yield Fault(at + rng.uniform(0.1, 0.4), "start_all")


def crash_while_adding(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """A single-node cluster loses power during a write, while a new member catches up."""
    yield Fault(at, "add_member")
    at += rng.uniform(0.1, 0.4)
    yield Fault(at, "crash", (names[0], "storage.before_sync", 1, 0.3, "cut_power"))


def lose_cache(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """A node dies between write and sync, restarts, and loses power at its next sync.

    Another node is behind at this time, so a majority depends on data that the restarted node has
    only in its page cache.
    """
    leader, victim, behind, *_ = rng.sample(names, len(names))
    yield Fault(at, "change_leader", (leader,))
    at += 0.4
    # Cut only the link between the nodes `leader` and `behind`. The node `victim` stays connected
    # to both.
    for direction in ((leader, behind), (behind, leader)):
        yield Fault(at, "cut", direction)
    yield Fault(at, "crash", (victim, "storage.before_sync", 1, 0.05, "kill"))
    at += rng.uniform(0.2, 0.5)
    yield Fault(at, "crash", (victim, "storage.before_sync", 1, 0.3, "cut_power"))
    # Kill the leader, because it would otherwise resend the entries that `victim` has lost.
    yield Fault(at + 0.15, "kill", (leader,))
    yield Fault(at + rng.uniform(0.6, 1.0), "heal", ("cut",))
    yield Fault(at + 2.0, "start_all")


def vote_again(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """A new leader dies before it sends anything; its voters restart and are asked to vote again.

    The second vote request comes from the previous leader, which does not know the new leader's
    term.
    """
    leader, *others = rng.sample(names, 3)
    yield Fault(at, "change_leader", (leader,))
    at += 0.4
    yield Fault(at, "isolate", (leader,))
    for other in others:
        yield Fault(at + 0.1, "crash", (other, "driver.after_durable", 1, 3.0, "kill"))
    at += rng.uniform(1.0, 1.5)
    for other in others:
        yield Fault(at, "crash", (other, "driver.before_tick", 1, 0.05, "kill"))
    yield Fault(at + 0.05, "heal", ("isolate",))


def corrupt_acknowledged(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """Corrupt acknowledged entries on the last node's disk while another node lags behind.

    Then the leader, which has the only intact copy, is isolated. It would otherwise resend them.
    """
    leader, behind = rng.sample(names[:-1], 2)
    yield Fault(at, "change_leader", (leader,))
    at += 0.3
    yield Fault(at, "isolate", (behind,))
    at += rng.uniform(0.1, 1.0)
    yield Fault(at, "kill", (names[-1],))
    yield Fault(at + 0.001, "flip_bit", (names[-1],))
    yield Fault(at + 0.01, "heal", ("isolate",))
    yield Fault(at + 0.01, "isolate", (leader,))
    yield Fault(at + 0.1, "start_all")
    yield Fault(at + rng.uniform(2.0, 3.0), "heal", ("isolate",))
