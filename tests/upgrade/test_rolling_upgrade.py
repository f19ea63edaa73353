"""Upgrade a cluster from the last release under load, downgrade it, and upgrade it again.

Finally, raise the state machine's version. All tests check the same two runs: in the gate one node
goes back, and in the long check all do.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from quorate.base.errors import QuorateError
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.chaos.checkers import Evidence, check
from quorate.chaos.experiments.sheet import PROMISES
from tests.crash.conftest import Report
from tests.ports import next_base
from tests.upgrade.large_tasks import LargeTasks
from tests.upgrade.released import RELEASES
from tests.upgrade.rolling import TODAY, Rolling, Stopped, rolling

pytestmark = pytest.mark.parametrize(
    "way_back",
    ["one node", pytest.param("all nodes", marks=pytest.mark.long)],
    scope="module",
)

Views = Mapping[str, Any]  # The response of each node to `GET /cluster`.


class Run(NamedTuple):
    """The results of the run."""

    rolling: Rolling
    evidence: Evidence
    before: Views  # When all nodes are upgraded, but the new rules are not enabled.
    after: Views
    # The error for an upgrade request that was sent while a node still ran the released version.
    refused_early: str
    # The error that the released version prints when it is started on upgraded data.
    refused_late: str
    large: LargeTasks


@pytest.fixture(scope="module")
def run(way_back: str, released_root: Path, tmp_path_factory: pytest.TempPathFactory) -> Run:
    """Upgrade, downgrade and upgrade one cluster."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORATE_COMPARE_SECONDS", "3")
        return asyncio.run(upgrade(released_root, tmp_path_factory.mktemp("upgraded"), way_back))


async def upgrade(released_root: Path, data: Path, way_back: str) -> Run:
    async with rolling(data, released_root, http_port=next_base(), raft_port=next_base()) as run:
        run.settled_tasks = 10
        large = LargeTasks(run.target.cluster)
        async with run.clients(released_root):
            await run.work()
            await large.add("before the upgrade")
            await run.phase("upgrade", TODAY)
            await large.add("after the upgrade")
            refused_early = await WAYS_BACK[way_back](run, large)
            before = await views(run)
            assert await take_new_rules(run, run.target.nodes[0]) == ""
            await run.work()
            after = await views(run)
            await large.add("under the new rules")
            refused_late = await start_the_released_program(run)
            await run.work()
        await large.finish()
        await run.lab.settle()
        return Run(run, run.lab.evidence(), before, after, refused_early, refused_late, large)


async def take_one_node_back(run: Rolling, large: LargeTasks) -> str:
    """Downgrade a follower and upgrade it again. Return how the leader refused the new rules."""
    leader = await run.lab.observer.leader()
    follower = next(node for node in run.target.nodes if node != leader)
    await run.replace(follower, run.former)
    await large.add("after the way back")
    refusal = await take_new_rules(run, leader)
    await run.replace(follower, TODAY)
    return refusal


async def take_all_nodes_back(run: Rolling, large: LargeTasks) -> str:
    """The same for all nodes. The refusal comes from a new follower of a released leader."""
    await run.phase("way back", run.former)
    await large.add("after the way back")
    leader = await run.lab.observer.leader()
    follower = next(node for node in run.target.nodes if node != leader)
    await run.replace(follower, TODAY)
    refusal = await take_new_rules(run, follower)
    await run.phase("second upgrade", TODAY)
    return refusal


WAYS_BACK = {"one node": take_one_node_back, "all nodes": take_all_nodes_back}


async def take_new_rules(run: Rolling, node: str) -> str:
    """Send *node* the request of `quorate cluster upgrade`. Return the error message, if any."""
    async with run.target.cluster.client(node, patience_seconds=10) as client:
        try:
            await client.call("upgrade_cluster", {})
        except QuorateError as error:
            return str(error)
    return ""


async def views(run: Rolling) -> Views:
    return {node: await run.target.cluster.view(node) for node in run.target.nodes}


async def start_the_released_program(run: Rolling) -> str:
    """Start the released version on one node, and return the last output before it exits.

    The node is then restarted with the current version.
    """
    node = run.target.nodes[-1]
    try:
        await run.replace(node, run.former)
    except Stopped as stopped:
        await run.revive(node, TODAY)
        return str(stopped)
    return ""


def test_every_acknowledged_task_is_there_once_and_completed(run: Run) -> None:
    final = run.evidence.final or {}
    submitted = [row.task_id or "" for row in run.rolling.rows if row.f == "submit"]
    verdicts = check(run.evidence)

    assert {final[task_id] for task_id in submitted} == {"completed"}
    assert {name: verdicts[name].why for name in PROMISES if verdicts[name].status} == {}


def test_the_states_that_two_releases_have_built_are_never_found_to_differ(run: Run) -> None:
    logs = "".join(run.rolling.target.logs().values())

    assert "snapshot at" in logs
    assert "this node has diverged" not in logs
    assert "no majority that agrees" not in logs


def test_large_waiting_and_finished_tasks_keep_their_data_and_results(run: Run) -> None:
    assert run.large.differences == []
    assert None not in run.large.results.values()


def test_clients_of_both_programs_are_always_answered(run: Run, report: Report) -> None:
    for phase, seconds in run.rolling.longest_waits():
        report(f"longest wait of a client during the {phase}: {seconds:.3f} s")

    assert run.rolling.unanswered == []
    assert run.rolling.complaints == []


def test_an_upgraded_cluster_keeps_its_rules_until_it_is_asked(run: Run, release: str) -> None:
    assert {view["rules"] for view in run.before.values()} == {RELEASES[release].rules}
    assert {view["rules"] for view in run.after.values()} == {NEWEST_VERSION}


@pytest.fixture
def _with_older_rules(release: str) -> None:
    if RELEASES[release].rules == NEWEST_VERSION:
        pytest.skip(f"the rules have not changed since {release}")


@pytest.mark.usefixtures("_with_older_rules")
def test_new_rules_are_refused_while_a_node_runs_the_released_program(run: Run) -> None:
    assert "older version of Quorate" in run.refused_early


@pytest.mark.usefixtures("_with_older_rules")
def test_the_released_program_is_refused_once_the_new_rules_are_in_force(run: Run) -> None:
    # The reason depends on whether the node has taken a snapshot under the new rules yet.
    reasons = (
        "install the version of Quorate that the other nodes run",
        "snapshot has version",
    )

    assert any(reason in run.refused_late for reason in reasons), run.refused_late
