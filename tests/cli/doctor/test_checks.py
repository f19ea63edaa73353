"""The checks of states that nodes on loopback addresses, of this release, cannot be in."""

import pytest

from quorate.cli.doctor import cluster_checks, host_checks
from quorate.cli.doctor.findings import Level
from quorate.cli.doctor.survey import Node, Survey
from quorate.protocol import types

pytestmark = pytest.mark.slow

NONE = dict.fromkeys(types.Protection.__annotations__, False)
VIEW = dict.fromkeys(types.Cluster.__annotations__) | {"old_nodes": []}
MEMBER = dict.fromkeys(types.Member.__annotations__) | {"waits_for": []}


@pytest.mark.parametrize(
    ("present", "missing"),
    [
        (
            "secret",
            [("error", "--tokens-file"), ("warning", "--http-tls-cert"), ("warning", "--tls-cert")],
        ),
        ("https client_certificates raft_tls", []),
        ("tokens https secret second_secret raft_tls", [("warning", "rotation.md")]),
        ("tokens https raft_tls", [("warning", "--secret-file")]),
    ],
)
def test_a_node_that_other_hosts_reach_needs_more_protection(present, missing):
    view = {
        "members": [
            {"id": n, "raft": f"{n}.example:7600", "http": None} for n in ("node1", "node2")
        ],
        "protection": NONE | dict.fromkeys(present.split(), True),
    }

    found = list(host_checks.protection(Survey([Node("node1", "http://node1.example", view)])))

    assert [each.level for each in found] == [level for level, _ in missing]
    assert all(option in each.advice for each, (_, option) in zip(found, missing, strict=True))


@pytest.mark.parametrize(
    ("hashes", "levels"),
    [
        ({7: {"node1": "aa", "node2": "aa"}}, []),
        ({7: {"node1": "aa", "node2": "bb"}}, [Level.ERROR]),
        ({7: {"node1": "aa"}, 8: {"node2": "bb"}}, []),
    ],
)
def test_the_hashes_are_compared_at_equal_indexes_only(hashes, levels):
    nodes = [Node(id_, view=VIEW) for id_ in ("node1", "node2")]

    found = cluster_checks.hashes(Survey(nodes, hashes=hashes))

    assert [each.level for each in found] == levels


def test_clocks_that_agree_with_each_other_can_differ_from_this_hosts():
    node = Node("node1", view={"clock_error": 0}, clock_ahead_seconds=-600)

    (found,) = cluster_checks.clocks(Survey([node]))

    assert found.message == "its clock is 10 min behind this host's"


def test_an_empty_node_of_a_restored_cluster_is_neither_old_nor_far_behind():
    members = [MEMBER | {"id": id_, "reachable": True} for id_ in ("node1", "node2")]
    shared = VIEW | {"version": "0.9.0", "members": members, "quorum": True}
    full = {"rules": 10, "upgrade_pending": False, "applied_index": 10**13, "commit_index": 10**13}
    empty = {"rules": 1, "upgrade_pending": True, "applied_index": 1, "commit_index": 1}
    full |= {"node_id": "node1", "leader": "node1"}
    empty |= {"node_id": "node2", "leader": "node1"}
    survey = Survey([Node("node1", view=shared | full), Node("node2", view=shared | empty)])

    found = [*cluster_checks.nodes(survey), *cluster_checks.versions(survey)]

    assert [(each.nodes, each.message) for each in found] == [
        (("node2",), "has a new disk, and does not vote until it has all data")
    ]


@pytest.mark.parametrize("is_connected", [True, False])
def test_a_node_that_receives_a_snapshot_need_not_know_its_leader(is_connected):
    members = [MEMBER | {"id": f"node{n}", "reachable": is_connected} for n in (1, 2, 3)]
    shared = VIEW | {"members": members, "applied_index": 1, "commit_index": 1, "stored_bytes": 8e6}
    leader = {"node_id": "node1", "leader": "node1", "quorum": True}
    behind = {"node_id": "node2", "leader": None, "quorum": False, "received_bytes": 2e6}
    survey = Survey([Node(each["node_id"], view=shared | each) for each in (leader, behind)])

    said = [e.message for e in (*cluster_checks.nodes(survey), *cluster_checks.quorum(survey))]

    assert ("is catching up, and has received 2.0 of about 8.0 MB" in said) == is_connected
    assert ("sees no leader with a quorum" in said) != is_connected


@pytest.mark.parametrize(("tokens", "level"), [(False, "error"), (True, "warning")])
def test_a_node_is_open_by_its_http_address_even_if_raft_is_local(tokens, level):
    member = {"id": "node1", "raft": "127.0.0.1:7600", "http": "http://0.0.0.0:5000"}
    view = {"members": [member], "protection": NONE | {"tokens": tokens}}

    found = host_checks.protection(Survey([Node("node1", "http://127.0.0.1:5000", view)]))

    assert next(found).level == level
