"""Workflows that a release has begun go on through an upgrade, and end as on that release."""

import asyncio

import pytest

from quorate import Client
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.runtime.child_process import QUORATE
from tests.upgrade import workflow_groups, workflow_trees
from tests.upgrade import workflows_of_0_3_0 as workflows
from tests.upgrade.conftest import install, with_releases
from tests.upgrade.released import output_of, program
from tests.upgrade.workflow_groups import Groups
from tests.upgrade.workflow_trees import TREES
from tests.upgrade.workflows_of_0_3_0 import LETTERS, NUMBERS, effects_of

pytestmark = pytest.mark.long

WITH_PATCHES = ("new_path", "old_path")  # 0.3.0 has none.


@pytest.fixture
def trees(release):
    lacking = WITH_PATCHES if release == "0.3.0" else ()
    return {name: outcome for name, outcome in TREES.items() if name not in lacking}


@pytest.fixture
def begin(start_released, released_root, trees, tmp_path, monkeypatch):
    """Starts a cluster of the release, which ends the group `alone` and begins `before`."""
    monkeypatch.setenv("PYTHONHASHSEED", workflows.HASH_SEED)
    monkeypatch.setenv(workflows.EFFECTS_VARIABLE, str(tmp_path / "effects"))

    async def start():
        cluster = await start_released(modules=(workflows.__name__, workflow_trees.__name__))
        await output_of(program(released_root, workflow_groups.__name__), cluster.urls[0], *trees)
        return cluster

    return start


async def use_workers(cluster, *names):
    if any(cluster.is_running(each) for each in {"old", "new"}.difference(names)):
        await cluster.stop_workers()
    for name in names:
        if not cluster.is_running(name):
            await cluster.start_worker(name)
    await cluster.wait_ready()


async def check(groups, trees, *, earlier, later):
    """The *earlier* groups end as `alone` did, and the *later* ones have each effect once."""
    for group in earlier:
        assert await groups.outcomes(group) == await groups.outcomes("alone"), group
        assert await groups.tree_outcomes(group) == await groups.tree_outcomes("alone"), group
    assert await groups.tree_outcomes("after-new") == trees
    for group in ("alone", *later):
        for type_, (status, result, effects) in (await groups.outcomes(group)).items():
            items = map(str, NUMBERS) if type_ == "set_of_numbers" else LETTERS
            assert (status, result) == ("completed", effects), (group, type_)
            assert sorted(effects) == sorted(items), (group, type_)
    assert (await groups.tree_outcomes("before")).keys() == trees.keys()
    loops = await groups.outcomes("before")
    assert all(effects_of(f"before/{each}", worker=by) for each in loops for by in ("old", "new"))


async def test_workflows_go_on_through_a_rolling_upgrade_on_both_workers(begin, trees):
    async def restart(node):
        await install(cluster, QUORATE, node)
        await cluster.wait_ready()

    cluster = await begin()
    async with Client(cluster.urls) as client:
        groups = Groups(client, trees)
        await groups.adopt()

        # Each worker also runs alone once, because the cluster need not give it every workflow.
        await use_workers(cluster, "new")
        await groups.advance()
        await groups.begin("during")
        await use_workers(cluster, "old", "new")
        for node in cluster.places:
            await asyncio.gather(restart(node), groups.advance())
        await client.call("upgrade_cluster")
        for workers in (["old"], ["new"], ["old", "new"]):
            await use_workers(cluster, *workers)
            await groups.advance()
            await groups.begin("-".join(["after", *workers]))
        await groups.finish()

        assert (await client.cluster())["rules"] == NEWEST_VERSION
        earlier, later = ("before", "during", "after-old"), ("after-new", "after-old-new")
        await check(groups, trees, earlier=earlier, later=later)


# The fixtures of these releases lack trees. `tests/fixtures` has those of all later ones.
@with_releases("0.3.0", "0.4.0")
async def test_workflows_go_on_after_all_processes_were_stopped_and_upgraded(begin, trees):
    cluster = await begin()
    await cluster.stop()

    await install(cluster, QUORATE, *cluster.places)
    await use_workers(cluster, "new")
    async with Client(cluster.urls) as client:
        groups = Groups(client, trees)
        await groups.adopt()
        await groups.advance()
        await client.call("upgrade_cluster")
        await groups.begin("after-new")
        await groups.finish()

        await check(groups, trees, earlier=["before"], later=["after-new"])
