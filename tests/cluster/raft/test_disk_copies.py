"""How nodes detect that a disk was restored from an older copy, and how they react."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from quorate.base.errors import WireError
from quorate.cluster.raft import disk_records
from quorate.cluster.raft.disk_copies import SKIPPED_TERMS
from quorate.cluster.raft.disk_records import (
    NO_POSITION,
    DiskRecord,
    Held,
    Memory,
    Position,
    load,
    parse_records,
)
from quorate.cluster.raft.identity import claim
from quorate.cluster.raft.storage import Directory
from tests.cluster.raft.stands import TIMING, MakeStand, Stand

MakeGroup = Callable[[int], Awaitable[Any]]

DISK = ("node1", "disk")
NOTHING = Held()


def started(*tokens: str) -> Memory:
    """The `Memory` of a node that has been started once for each of *tokens*."""
    memory = Memory(*DISK)
    for token in tokens:
        memory.begin(token)
    return memory


# The records that nodes keep about their own and each other's disks.


@pytest.mark.parametrize(
    ("start", "token", "is_continued"),
    [
        pytest.param(0, "", True, id="no start is known"),
        pytest.param(2, "b", True, id="this start"),
        pytest.param(1, "a", True, id="the start before"),
        pytest.param(3, "c", False, id="a later start"),
        pytest.param(2, "x", False, id="another process's start after the same one"),
        pytest.param(1, "x", False, id="a start of another copy"),
    ],
)
def test_a_disk_knows_its_own_starts(start: int, token: str, *, is_continued: bool) -> None:
    memory = started("a", "b")

    assert memory.is_continued(DiskRecord(*DISK, start, token)) is is_continued


def test_a_start_is_numbered_after_one_that_the_disk_has_forgotten() -> None:
    memory = started("a", "b")

    memory.follow(DiskRecord(*DISK, 7, "g"))

    assert memory.start == 8
    assert memory.is_continued(DiskRecord(*DISK, 7, "g"))
    assert memory.is_continued(DiskRecord(*DISK, 8, "b"))


def test_of_two_records_of_a_disk_the_newest_facts_stay() -> None:
    memory = started("a")
    memory.merge(DiskRecord("node2", "other", 3, "c", 5, Held(4, 4, 90)))

    memory.merge(DiskRecord("node2", "other", 2, "b", 6, Held(5, 4, 80)))

    assert memory.records()[1:] == [DiskRecord("node2", "other", 3, "c", 6, Held(5, 4, 80))]


def test_what_is_remembered_is_there_after_a_restart(tmp_path: Path) -> None:
    storage = Directory(tmp_path)
    memory = load(storage, DISK, start="a")
    memory.merge(DiskRecord("node2", "other", 3, "c", 5, Held(4, 4, 90)))
    memory.set_former_end((4, 70))
    disk_records.save(storage, memory.pack())

    again = load(storage, DISK, start="b")

    assert (again.start, again.tokens, again.former_end) == (2, ["a", "b"], (4, 70))
    assert again.records()[1:] == memory.records()[1:]


def test_the_former_end_of_a_log_is_due_to_be_saved(tmp_path: Path) -> None:
    memory = load(Directory(tmp_path), DISK, start="a")
    memory.pack()

    memory.set_former_end((4, 70))

    assert memory.is_changed


def test_a_damaged_file_is_begun_anew(tmp_path: Path) -> None:
    storage = Directory(tmp_path)
    load(storage, DISK, start="a")
    (tmp_path / disk_records.FILE).write_bytes(b"something else")

    assert load(storage, DISK, start="b").start == 1


def test_a_disk_without_a_log_is_a_new_one_whatever_it_remembers(tmp_path: Path) -> None:
    storage = Directory(tmp_path)
    load(storage, claim(storage, node_id="node1", incarnation="old"), start="a")

    identity = claim(storage, node_id="node1", incarnation="new")

    assert identity.incarnation == "new"
    assert load(storage, identity, start="b").start == 1


@pytest.mark.parametrize(
    "row",
    [
        ["node2", "disk", 1, "a", 1],
        ["node2", "disk", -1, "a", 1, [0, 0, 0]],
        ["node2", "disk", 1, "a", 2**63, [0, 0, 0]],
        ["node2", "disk", 1, "a", 1, [0, 0]],
    ],
)
def test_records_that_make_no_sense_are_refused(row: list[Any]) -> None:
    with pytest.raises(WireError):
        parse_records([row])


# How a node with an older copy behaves.


@pytest.fixture
def node(make_stand: MakeStand) -> Stand:
    """A node in term 1, whose log ends with its first entry."""
    stand = make_stand("node1")
    stand.engine.memory.begin("a")
    stand.hears("node2", "heartbeat", round=0)
    stand.engine.peer_disconnected("node2")
    stand.engine.peer_connected("node2", "disk")
    return stand


def tell(
    stand: Stand, held: Held, *, term: int = 1, end: Position = (1, 9), by: str = "node2"
) -> None:
    """Deliver a message in which the member *by* reports what it knows about this node's disk."""
    stand.engine.process_report(by, end, NOTHING, [DiskRecord(*DISK, 1, "a", term, held)])


def asks_for_a_vote(stand: Stand, *, term: int, log_index: int) -> bool:
    """Whether the node votes for node3, whose log ends at this index."""
    log = {"last_log_index": log_index, "last_log_term": 1}
    request = {"type": "request_vote", "from_term": term, "term": term, "forced": True, **log}
    stand.engine.receive("node3", request)
    return stand.says("response_vote") == ["node3"]


def test_an_older_copy_votes_only_for_members_that_have_what_it_once_held(node: Stand) -> None:
    tell(node, Held(1, 1, 5), end=(1, 5))
    tell(node, Held(1, 1, 5), end=(1, 4), by="node3")

    assert not asks_for_a_vote(node, term=2, log_index=4)
    assert asks_for_a_vote(node, term=3, log_index=5)


def test_an_older_copy_does_not_vote_until_every_member_has_reported(node: Stand) -> None:
    tell(node, Held(1, 1, 5), by="node3")
    node.passes(3_600)
    assert node.engine.waits_for == ("node2",)
    assert not asks_for_a_vote(node, term=2, log_index=9)

    tell(node, NOTHING)

    assert node.engine.waits_for == ()
    assert asks_for_a_vote(node, term=3, log_index=9)


def test_an_older_copy_votes_as_if_it_had_the_newest_reported_log(node: Stand) -> None:
    """What the members remember of the disk may be seconds older than what it really had."""
    tell(node, Held(1, 1, 5), end=(1, 6), by="node3")
    tell(node, Held(1, 1, 5), end=(1, 9))

    assert not asks_for_a_vote(node, term=2, log_index=6)


def test_an_older_copy_still_knows_it_after_a_restart(tmp_path: Path) -> None:
    storage = Directory(tmp_path)
    memory = load(storage, DISK, start="a")
    memory.mark(is_unverified=True)
    disk_records.save(storage, memory.pack())

    assert load(storage, DISK, start="b").is_unverified


def test_an_operator_can_end_the_wait_for_a_member(node: Stand) -> None:
    tell(node, Held(1, 1, 20), by="node3")

    node.engine.continue_without("node2")

    assert not asks_for_a_vote(node, term=node.engine.term + 1, log_index=8)
    assert asks_for_a_vote(node, term=node.engine.term + 1, log_index=9)


def test_the_terms_that_only_the_missing_member_may_know_are_skipped(node: Stand) -> None:
    tell(node, Held(1, 1, 20), by="node3")
    node.passes(10.0)  # The node gives up on its leader.
    term = node.engine.term

    node.engine.continue_without("node2")

    assert node.engine.term == term + SKIPPED_TERMS


def test_an_order_to_continue_does_not_count_for_a_later_wait(node: Stand) -> None:
    node.engine.continue_without("node2")

    tell(node, Held(1, 1, 5), by="node3")

    assert node.engine.waits_for == ("node2",)


def test_an_older_copy_waits_for_the_only_member_that_has_its_entries(node: Stand) -> None:
    tell(node, Held(1, 1, 5), end=(1, 3), by="node3")
    tell(node, Held(1, 1, 5))

    node.engine.peer_disconnected("node2")

    assert node.engine.waits_for == ("node2",)


def test_an_older_copy_does_not_stand_before_it_has_caught_up(node: Stand) -> None:
    tell(node, Held(1, 1, 5))

    node.passes(TIMING.election_max)

    assert node.says("pre_vote") == []


def test_a_disk_that_holds_all_that_is_known_of_it_owes_nothing(node: Stand) -> None:
    tell(node, Held(1, 0, 1))

    assert node.engine.memory.former_end == NO_POSITION


def test_a_log_that_a_newer_leader_cut_is_no_older_copy(node: Stand) -> None:
    node.engine.step_down(2)

    tell(node, Held(1, 1, 5))

    assert node.engine.memory.former_end == NO_POSITION


def test_a_vote_that_the_disk_may_have_forgotten_is_not_given_again(node: Stand) -> None:
    tell(node, NOTHING, term=4)
    tell(node, NOTHING, term=4, by="node3")

    assert node.engine.term == 4
    assert not asks_for_a_vote(node, term=4, log_index=9)
    assert asks_for_a_vote(node, term=5, log_index=9)


def test_a_disk_that_forgot_a_start_owes_all_that_the_teller_has(node: Stand) -> None:
    node.engine.process_report("node2", (1, 9), NOTHING, [DiskRecord(*DISK, 4, "d")])

    assert node.engine.memory.former_end == (1, 9)


def test_a_disk_that_forgot_a_start_owes_what_any_member_has(node: Stand) -> None:
    node.engine.process_report("node3", (1, 3), NOTHING, [DiskRecord(*DISK, 4, "d")])

    node.engine.process_report("node2", (1, 9), NOTHING, [DiskRecord(*DISK, 4, "d")])

    assert node.engine.memory.former_end == (1, 9)


def test_what_no_member_has_is_waited_for_no_longer(
    node: Stand, caplog: pytest.LogCaptureFixture
) -> None:
    tell(node, Held(1, 1, 5), end=(1, 3))
    assert node.engine.is_recovering

    tell(node, Held(1, 1, 5), end=(1, 4), by="node3")

    assert asks_for_a_vote(node, term=2, log_index=4)
    assert "no member has entry 5 of term 1" in caplog.text


def test_a_leader_without_a_committed_entry_says_that_tasks_are_lost(
    node: Stand, caplog: pytest.LogCaptureFixture
) -> None:
    node.passes(TIMING.election_max)
    node.hears("node3", "pre_vote_granted", term=2)
    node.engine.receive("node3", {"type": "response_vote", "from_term": 2, "term": 2})
    assert node.engine.is_leader

    node.engine.process_report("node2", (1, 9), Held(1, 1, 7), [])

    assert "ACKNOWLEDGED TASKS ARE LOST" in caplog.text


def test_who_starts_lets_a_member_with_a_newer_log_stand_first(node: Stand) -> None:
    node.engine.process_report("node2", (1, 9), NOTHING, [])

    node.engine.begin()
    node.passes(TIMING.heartbeat * 2)

    assert node.says("pre_vote") == []


# The exchange of records between nodes.


async def test_members_remember_how_far_each_other_s_disks_hold_the_log(group: MakeGroup) -> None:
    members = await group(3)
    leader = await members.leader()
    index, term = leader.append(b"one")
    for member in members.members.values():
        await member.until(lambda m=member: len(m.applied) == 1)

    for member in members.members.values():
        member.engine.update_records()

    [followers_record] = [
        record
        for record in members.followers(leader)[0].engine.memory.records()
        if record.node_id == leader.node_id
    ]
    assert followers_record.held == Held(term, term, index)
    held = {record.held for record in leader.engine.memory.records()[1:]}
    assert Held(term, term, index) in held
