"""Workflows go on through a rolling upgrade, on released and current workers side by side."""

import asyncio

import pytest

from quorate.cluster.state_machine.rule_versions import NEWEST_VERSION
from quorate.gateway import Client
from quorate.node.local.child_process import QUORATE
from tests.upgrade import workflows_of_0_3_0 as workflows
from tests.upgrade.pauses import ENDS, LOOPS, advance, end_of, finish, reach, submit
from tests.upgrade.released import program, since
from tests.upgrade.workflows_of_0_3_0 import LETTERS, NUMBERS, effects_of


class Upgrade:
    """A cluster with the workers `old` and `new`, and groups of one workflow of each type."""

    def __init__(self, cluster, client):
        self.cluster, self.client = cluster, client
        self.handles = {}

    async def begin(self, group):
        for type_ in LOOPS:
            self.handles[group, type_] = await submit(self.client, type_, f"{group}/{type_}")
        for type_ in LOOPS:
            await reach(self.handles[group, type_], "blocked", *ENDS)

    async def advance(self):
        await advance(self.handles.values())

    async def restart(self, node):
        await self.cluster.children[node].stop(timeout_seconds=30)
        self.cluster.programs[node] = QUORATE
        await self.cluster.start_node(node)
        await self.cluster.wait_ready()

    async def use_workers(self, *names):
        if any(self.cluster.is_running(each) for each in {"old", "new"}.difference(names)):
            await self.cluster.stop_workers()
        for name in names:
            if not self.cluster.is_running(name):
                await self.cluster.start_worker(name)
        await self.cluster.wait_ready()

    async def outcomes(self, group):
        """The status, the result and the effects of each type."""
        return {
            type_: (*await end_of(self.handles[group, type_]), effects_of(f"{group}/{type_}"))
            for type_ in LOOPS
        }

    async def run(self):
        await self.use_workers("old")
        await self.begin("alone")
        await finish(self.handles.values())
        await self.begin("before")
        await self.advance()

        # Each worker also runs alone once, because the cluster need not give it every workflow.
        await self.use_workers("new")
        await self.advance()
        await self.begin("during")
        await self.use_workers("old", "new")
        for node in self.cluster.places:
            await asyncio.gather(self.restart(node), self.advance())
        await self.client.call("upgrade_cluster")

        for workers in (["old"], ["new"], ["old", "new"]):
            await self.use_workers(*workers)
            await self.advance()
            await self.begin("-".join(["after", *workers]))
        await finish(self.handles.values())


@pytest.mark.parametrize(
    "release",
    ["0.3.0", *(pytest.param(each, marks=pytest.mark.integration) for each in since("0.4.0"))],
    indirect=True,
)
async def test_earlier_workflows_end_as_on_the_release_and_later_ones_have_each_effect_once(
    start_cluster, released_root, tmp_path, monkeypatch
):
    monkeypatch.setenv("PYTHONHASHSEED", workflows.HASH_SEED)
    monkeypatch.setenv(workflows.EFFECTS_VARIABLE, str(tmp_path / "effects"))
    released = program(released_root)
    cluster = await start_cluster(workers=0, node_program=released, modules=(workflows.__name__,))
    cluster.programs["old"] = released
    async with Client(cluster.urls) as client:
        upgrade = Upgrade(cluster, client)

        await upgrade.run()

        assert (await client.cluster())["rules"] == NEWEST_VERSION
        alone = await upgrade.outcomes("alone")
        assert await upgrade.outcomes("before") == alone
        assert await upgrade.outcomes("during") == alone
        for group in ("alone", "after-old", "after-new", "after-old-new"):
            for type_, (status, result, effects) in (await upgrade.outcomes(group)).items():
                items = map(str, NUMBERS) if type_ == "set_of_numbers" else LETTERS
                assert (status, result) == ("completed", effects), (group, type_)
                assert sorted(effects) == sorted(items), (group, type_)
    assert all(effects_of(f"before/{each}", worker=by) for each in LOOPS for by in ("old", "new"))
