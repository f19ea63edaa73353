"""What a leader sends at once, and what it sends in batches."""

from __future__ import annotations

import pytest

from quorate.cluster.raft.log_replication import BATCH_SECONDS
from tests.cluster.raft.stands import MakeStand, Stand


@pytest.fixture
def leader(make_stand: MakeStand) -> Stand:
    """A leader whose followers have all entries, and have just got a batch."""
    stand = make_stand("node1")
    stand.engine.hold_election()
    stand.hears("node2", "response_vote")
    acknowledge(stand, "node2", "node3")
    stand.outbox.sent.clear()
    return stand


def acknowledge(leader: Stand, *peers: str) -> None:
    for peer in peers:
        leader.hears(peer, "next_node_idx", next_node_idx=leader.engine.log.last_index + 1, reset=0)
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
