"""What a leader sends at once, and what it sends in batches."""

from __future__ import annotations

import math

import pytest

from quorate.cluster.raft.log_replication import BATCH_SECONDS, LAG_ENTRIES, RACE_SECONDS
from tests.cluster.raft.stands import TIMING, MakeStand, Stand


@pytest.fixture
def leader(make_stand: MakeStand) -> Stand:
    """A leader whose followers have all entries, and have just got a batch."""
    stand = make_stand("node1")
    stand.engine.hold_election()
    stand.hears("node2", "response_vote")
    acknowledge(stand, "node2", "node3")
    stand.outbox.sent.clear()
    return stand


@pytest.fixture
def unwatched(leader: Stand) -> Stand:
    """A leader whose followers have nobody who waits for entries."""
    acknowledge(leader, "node2", "node3", may_lag=True)
    leader.passes(2 * BATCH_SECONDS)
    return leader


def acknowledge(leader: Stand, *peers: str, **more: bool) -> None:
    next_index = leader.engine.log.last_index + 1
    for peer in peers:
        leader.hears(peer, "next_node_idx", next_node_idx=next_index, reset=0, **more)
    leader.passes(0)


def write(leader: Stand) -> list[str]:
    """Append an entry, and return the followers that get it at once."""
    leader.engine.append(b"command")
    leader.passes(0)
    return leader.says("append_entries")


def test_an_entry_is_committed_without_waiting_for_a_batch(leader: Stand) -> None:
    assert write(leader) == ["node2"]

    acknowledge(leader, "node2")

    assert leader.engine.commit_index == leader.engine.log.last_index


def test_the_next_batch_has_all_that_was_delayed(leader: Stand) -> None:
    write(leader)
    acknowledge(leader, "node2")
    assert leader.outbox.sent == []
    assert leader.engine.next_batch_at <= leader.now + BATCH_SECONDS

    leader.passes(BATCH_SECONDS)

    assert (leader.says("committed"), leader.says("append_entries")) == (["node2"], ["node3"])


def test_nothing_is_delayed_for_a_follower_with_clients(leader: Stand) -> None:
    leader.engine.note_clients("node3")

    assert write(leader) == ["node2", "node3"]
    acknowledge(leader, "node2")
    assert leader.says("committed") == ["node3"]


def test_a_faster_follower_replaces_one_that_stalls(leader: Stand) -> None:
    write(leader)
    leader.passes(BATCH_SECONDS)
    acknowledge(leader, "node3")
    leader.outbox.sent.clear()

    assert write(leader) == ["node3"]


def test_a_disconnected_follower_is_replaced_at_once(leader: Stand) -> None:
    leader.engine.peer_disconnected("node2")

    assert write(leader) == ["node3"]


def test_of_followers_with_equal_logs_the_earlier_one_counts_as_faster(leader: Stand) -> None:
    write(leader)
    leader.passes(BATCH_SECONDS)
    acknowledge(leader, "node3")
    leader.passes(BATCH_SECONDS / 2)
    acknowledge(leader, "node2")
    leader.outbox.sent.clear()

    assert write(leader) == ["node3"]


def test_an_unwatched_follower_gets_entries_with_the_heartbeat(unwatched: Stand) -> None:
    assert write(unwatched) == ["node2"]
    acknowledge(unwatched, "node2", may_lag=True)
    assert (unwatched.outbox.sent, unwatched.engine.next_batch_at) == ([], math.inf)

    unwatched.passes(unwatched.engine.timing.heartbeat)

    assert unwatched.says("append_entries") == ["node2", "node3"]


def test_an_unwatched_follower_gets_an_entry_that_is_not_committed_soon(unwatched: Stand) -> None:
    write(unwatched)

    unwatched.passes(BATCH_SECONDS)

    assert unwatched.says("append_entries") == ["node3"]


def test_an_unwatched_follower_does_not_fall_far_behind(unwatched: Stand) -> None:
    receivers = []
    for _ in range(LAG_ENTRIES + 1):
        receivers += write(unwatched)
        acknowledge(unwatched, "node2", may_lag=True)

    assert receivers.count("node3") == 1


def test_unwatched_followers_sometimes_get_an_entry_at_the_same_time(unwatched: Stand) -> None:
    unwatched.passes(RACE_SECONDS)
    unwatched.outbox.sent.clear()

    assert write(unwatched) == ["node2", "node3"]


def test_a_follower_gets_what_it_lacks_as_soon_as_somebody_waits(unwatched: Stand) -> None:
    write(unwatched)
    acknowledge(unwatched, "node2", may_lag=True)

    unwatched.hears("node3", "entries_wanted")
    unwatched.passes(0)

    assert unwatched.says("append_entries") == ["node3"]


def test_a_follower_says_once_that_somebody_waits(make_stand: MakeStand) -> None:
    follower = make_stand("node1")
    follower.hears("node2", "heartbeat", round=0)

    follower.engine.want_entries()
    follower.engine.want_entries()

    assert follower.says("entries_wanted") == ["node2"]


def test_a_follower_asks_for_entries_that_it_has_only_after_a_conflict(make_stand) -> None:
    follower = make_stand("node1")

    def asks_for(index, term, *entries):
        previous = {"prevLogIdx": index, "prevLogTerm": term}
        follower.hears(
            "node2", "append_entries", commit_index=1, entries=entries, term=2, **previous
        )
        return follower.outbox.sent[-1][1]["next_node_idx"]

    assert asks_for(1, 0, (b"\0a", 2, 1), (b"\0b", 3, 1)) == 4

    assert [asks_for(9, 2), asks_for(3, 2), asks_for(9, 2)] == [4, 2, 2]


def test_a_leader_gives_up_a_transfer_after_one_election_timeout(leader: Stand) -> None:
    """It takes no writes during a transfer."""
    heirs = []
    leader.engine.hand_over("node3")

    for _ in range(3):
        acknowledge(leader, "node2")
        leader.passes(0.4 * TIMING.election_min)
        heirs.append(leader.engine.transfer_target)

    assert (heirs, leader.engine.is_leader) == (["node3", "node3", None], True)
