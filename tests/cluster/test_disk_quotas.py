"""Every node knows the disk quota of every member."""

import pytest

from quorate.cluster.state_machine.commands import Tick

QUOTAS = {"node1": 3 << 30, "node2": 2 << 30, "node3": 1 << 30}


async def agree_on(nodes, quotas):
    for replica in nodes.replicas.values():
        while replica.usage().disk_quotas != quotas:
            await replica.wait_applied(replica.status().applied_index + 1, timeout_seconds=30)


@pytest.fixture
async def nodes(cluster):
    nodes = await cluster(3, start=())
    for node, quota in QUOTAS.items():
        nodes.options["disk_bytes_max"] = quota
        await nodes.start(node)
    await agree_on(nodes, QUOTAS)
    await nodes.leader().change_leader("node1")
    return nodes


async def test_a_quota_applies_while_its_node_is_down_and_until_it_is_removed(nodes):
    await nodes.stop("node3")
    await nodes.replicas["node2"].change_leader("node2")
    await nodes.replicas["node2"].propose(Tick())
    await agree_on(nodes, QUOTAS)

    await nodes.leader().remove_member("node3")

    await agree_on(nodes, {"node1": 3 << 30, "node2": 2 << 30})
    assert nodes.leader().usage().stored_bytes_max == 1 << 30


async def test_a_follower_changes_its_quota_with_a_restart(nodes):
    await nodes.stop("node3")
    nodes.options["disk_bytes_max"] = 5 << 30

    await nodes.start("node3")

    await agree_on(nodes, QUOTAS | {"node3": 5 << 30})


async def test_a_new_cluster_takes_the_smallest_of_the_measured_quotas(cluster):
    nodes = await cluster(3, start=(), is_disk_measured=True)

    for node, quota in QUOTAS.items():
        nodes.options["disk_bytes_max"] = quota
        await nodes.start(node)

    await agree_on(nodes, QUOTAS)


@pytest.mark.parametrize(("is_measured", "applied"), [(True, 1 << 30), (False, 1 << 25)])
async def test_only_an_operator_lowers_the_disk_quota(nodes, is_measured, applied):
    await nodes.stop("node2")
    nodes.options |= {"disk_bytes_max": 1 << 25, "is_disk_measured": is_measured}

    await nodes.start("node2")

    await agree_on(nodes, QUOTAS | {"node2": applied})


@pytest.mark.parametrize(
    ("given", "is_measured", "applied"),
    [(1 << 20, True, 1 << 22), (1 << 20, False, 1 << 20), (1 << 24, True, 1 << 24)],
)
async def test_only_an_operator_lowers_the_memory_quota(cluster, given, is_measured, applied):
    nodes = await cluster(1, memory_bytes_max=1 << 22, is_memory_measured=True)
    await nodes.leader().propose(Tick())
    await nodes.stop("node1")
    nodes.options |= {"memory_bytes_max": given, "is_memory_measured": is_measured}

    await nodes.start("node1")
    await nodes.replicas["node1"].propose(Tick())

    assert nodes.leader().usage().state_bytes_max == applied
