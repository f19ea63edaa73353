"""The sentences that describe the difference between two observations of the nodes."""

from __future__ import annotations

from typing import Any

from quorate.chaos.checkers.evidence import Observation
from quorate.chaos.lab.observer import changes, contacts


def sight(node: str, **changes: Any) -> Observation:
    seen = Observation(0.0, node, "follower", 3, 10, 10, "", ("node2", "node3"), "node2")
    return seen._replace(**changes)


def told(before: Observation | None, after: Observation | None) -> list[str]:
    return list(changes({"node1": before}, {"node1": after}))


def heard(before: Observation | None, after: Observation | None) -> list[str]:
    return list(contacts({"node1": before}, {"node1": after}))


def test_nothing_is_told_of_what_is_as_it_was() -> None:
    assert told(sight("node1"), sight("node1", at=1.0, commit_index=11, applied_index=11)) == []


def test_a_jump_of_a_hundred_terms_is_explained() -> None:
    assert "skip 100 terms" in told(sight("node1"), sight("node1", term=103))[0]


def test_a_new_leader_is_told_with_its_term() -> None:
    assert told(sight("node1"), sight("node1", role="leader", term=4)) == ["node1 leads term 4"]


def test_who_leads_a_later_term_at_the_next_look_is_told_again() -> None:
    before = sight("node1", role="leader")

    assert told(before, before._replace(term=5)) == ["node1 leads term 5"]


def test_a_leader_that_steps_down_is_told() -> None:
    before = sight("node1", role="leader")

    assert told(before, sight("node1")) == ["node1 no longer leads; it follows node2 in term 3"]


def test_a_node_that_goes_out_of_service_is_told_once_and_so_is_its_healing() -> None:
    out = sight("node1", trouble="diverged")

    assert told(sight("node1"), out) == ["node1 has diverged, and is out of service"]
    assert told(out, out) == []
    assert told(out, sight("node1", heals=1)) == ["node1 is healed, and serves again"]


def test_a_node_in_a_dispute_is_not_called_out_of_service() -> None:
    assert told(sight("node1"), sight("node1", trouble="disputed")) == [
        "node1 finds no majority of nodes that have the same state"
    ]


def test_a_node_that_falls_silent_and_answers_again_is_told() -> None:
    assert told(sight("node1"), None) == ["node1 does not answer"]
    assert told(None, sight("node1")) == ["node1 answers; it follows node2 in term 3"]
    assert told(None, None) == []


def test_who_hears_whom_is_told() -> None:
    before = sight("node1")

    assert heard(before, before._replace(hears=())) == ["node1 hears no other node"]
    assert heard(before, before._replace(hears=("node2",))) == ["node1 no longer hears node3"]
    assert heard(before._replace(hears=()), before) == ["node1 hears node2 and node3"]


def test_what_a_node_hears_is_not_told_when_it_has_just_answered() -> None:
    assert heard(None, sight("node1")) == []


def test_a_follower_is_told_with_its_leader() -> None:
    before = sight("node1")

    assert told(before, sight("node1", leader="node3", term=4)) == ["node1 follows node3 in term 4"]
    assert told(before, sight("node1", leader=None)) == ["node1 knows no leader"]
    assert told(before, sight("node1", role="candidate", leader=None, term=4)) == [
        "node1 asks for votes in term 4"
    ]
