"""`quorate cluster` on real processes: it lists the nodes, adds them and removes them."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from quorate.cluster.replication import priorities
from quorate.node.config import free_ports
from tests.conftest import CommandLine
from tests.served_nodes import ServedNodes
from tests.waiting import wait_until

pytestmark = pytest.mark.slow


def test_a_node_is_taken_in_leads_and_is_let_go(
    command_line: CommandLine, small_cluster: list[str], tmp_path: Path, free_port: int
) -> None:
    url = ("--url", small_cluster[0])

    def members() -> dict[str, str]:
        view = json.loads(command_line.run("cluster", "--json", *url).stdout)
        return {member["id"]: member["raft"] for member in view["members"]}

    def said(*arguments: str) -> str:
        done = command_line.run("cluster", *arguments, *url)
        assert done.returncode == 0, done.stderr
        return done.stdout

    ports = free_ports("127.0.0.1", free_port)
    http, raft = (f"127.0.0.1:{next(ports)}" for _ in range(2))
    known = ",".join(f"{id_}={address}" for id_, address in {**members(), "node2": raft}.items())
    options = ("--id", "node2", "--cluster", known, "--http", http, "--data", str(tmp_path / "d"))
    with command_line.running("node", *options) as process:
        assert process.stdout is not None
        next(line for line in process.stdout if "serving HTTP at" in line)

        assert said("add", "node2", raft) == "node2 is a member\n"
        assert members()["node2"] == raft
        assert said("lead", "node2") == "node2 is the leader\n"
        view = json.loads(command_line.run("cluster", "--json", "--url", http).stdout)
        assert (view["node_id"], view["role"], view["quorum"]) == ("node2", "leader", True)
        assert said("lead") == "node1 is the leader\n"
        assert json.loads(said("lead", "node2", "--json"))["leader"] == "node2"
        assert said("lead", "node1") == "node1 is the leader\n"
        assert said("remove", "node2") == "node2 is no longer a member\n"
    assert list(members()) == ["node1"]


def test_a_change_that_is_refused_is_one_sentence_and_1(
    command_line: CommandLine, small_cluster: list[str]
) -> None:
    # `--url` may stand before the subcommand.
    done = command_line.run("cluster", "--url", small_cluster[0], "remove", "node9")

    assert done.returncode == 1
    assert done.stderr == "quorate: node9 is not a member (member_unknown)\n"


@pytest.mark.long
async def test_a_preferred_node_is_shown_and_takes_the_leadership_back(
    command_line, tmp_path, monkeypatch
):
    monkeypatch.setattr(priorities, "STEADY_SECONDS", 2)
    monkeypatch.setattr(priorities, "SETBACK_FACTOR", 1)  # A busy host has further elections.
    async with ServedNodes(tmp_path, 3) as nodes:

        async def run(*arguments):
            url = "--url", nodes.urls["node1"]
            return await asyncio.to_thread(command_line.run, "cluster", *arguments, *url)

        await nodes.start("node3", leader_priority=7)
        await nodes.start_all()
        await wait_until(lambda: nodes.replicas["node1"].status().leader == "node3")
        # If node3 has won the first election, it may not have told its priority yet.
        await wait_until(
            lambda: any(each.priority for each in nodes.replicas["node1"].status().members)
        )

        assert "node3 has a higher priority" in (await run("lead", "node1")).stderr

        members = json.loads((await run("--json")).stdout)["members"]
        assert [each["priority"] for each in members] == [0, 0, 7]
        assert None not in [each["round_trip"] for each in members]
        assert "PRIORITY" in (await run()).stdout.upper()
        await wait_until(lambda: nodes.replicas["node1"].status().leader == "node3")
