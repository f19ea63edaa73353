"""`quorate doctor` checks released nodes, also while some of them are upgraded."""

import asyncio
import json

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.node.local.cluster import QUORATE
from tests.upgrade.released import RELEASES, program


@pytest.mark.long
async def test_released_nodes_are_checked(start_cluster, command_line, release, released_root):
    cluster = await start_cluster(nodes=3, workers=0, node_program=program(released_root))

    async def levels():
        options = ("--url", cluster.urls[0], "--json", "--bundle", "bundle.json")
        done = await asyncio.to_thread(command_line.run, "doctor", *options)
        assert done.returncode == 0, done.stdout + done.stderr
        return {
            (each["check"], each["level"]) for each in map(json.loads, done.stdout.splitlines())
        }

    released = await levels()
    await cluster.kill("node3")
    cluster.programs["node3"] = QUORATE
    await cluster.start_node("node3")
    await cluster.wait_ready()
    mixed = await levels()

    expected = {("hashes", "ok"), ("workers", "ok"), ("tasks", "ok"), ("backups", "warning")}
    assert released >= {("versions", "ok"), *expected}
    # An unpacked release reports the installed version, so only the rules tell the nodes apart.
    has_same_rules = RELEASES[release].rules == NEWEST_VERSION
    assert mixed >= {("versions", "ok" if has_same_rules else "warning"), *expected}
