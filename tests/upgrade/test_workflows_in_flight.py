"""Workflows go on through a rolling upgrade, on released and current workers side by side."""

import asyncio

from quorate import Client
from quorate.cluster.state_machine.rule_versions import NEWEST_VERSION
from quorate.runtime.child_process import QUORATE
from tests.upgrade import workflow_trees
from tests.upgrade import workflows_of_0_3_0 as workflows
from tests.upgrade.conftest import with_releases
from tests.upgrade.pauses import ENDS, LOOPS, advance, advance_tree, end_of, finish, reach, submit
from tests.upgrade.released import LAST, RELEASES, program
from tests.upgrade.workflow_trees import TREES
from tests.upgrade.workflows_of_0_3_0 import LETTERS, NUMBERS, effects_of

WITH_PATCHES = ("new_path", "old_path")  # 0.3.0 has none.
*_, WITH_OLDER_RULES = (name for name, each in RELEASES.items() if each.rules < NEWEST_VERSION)


class Upgrade:
    """A cluster with the workers `old` and `new`, and groups of one workflow of each type."""

    def __init__(self, cluster, client, tree_types):
        self.cluster, self.client, self.tree_types = cluster, client, tree_types
        self.handles = {}
        self.trees = {}

    async def begin(self, group):
        for type_ in LOOPS:
            self.handles[group, type_] = await submit(self.client, type_, f"{group}/{type_}")
        for type_ in self.tree_types:
            self.trees[group, type_] = await submit(self.client, type_, f"{group}/{type_}")
        for handle in (*self.handles.values(), *self.trees.values()):
            await reach(handle, "blocked", *ENDS)

    async def advance(self):
        await asyncio.gather(advance(self.handles.values()), self.advance_trees())

    async def advance_trees(self):
        """Returns whether all have ended."""
        trees = (advance_tree(self.client, each) for each in self.trees.values())
        return all(await asyncio.gather(*trees))

    async def finish(self):
        await finish(self.handles.values())
        while not await self.advance_trees():
            pass
        for (_group, type_), handle in self.trees.items():
            if type_ == "retried_parent" and await handle.status() == "failed":
                await handle.retry()
        while not await self.advance_trees():
            pass

    async def tree_outcomes(self, group):
        """The status and the effects of each type."""
        return {
            type_: (await handle.status(), " ".join(effects_of(f"{group}/{type_}")))
            for (own, type_), handle in self.trees.items()
            if own == group
        }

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
        await self.finish()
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
        await self.finish()


# The first release with each version of replays, and the last one before today's rules.
@with_releases("0.3.0", "0.4.0", "0.5.0", WITH_OLDER_RULES, LAST)
async def test_earlier_workflows_end_as_on_the_release_and_later_ones_have_each_effect_once(
    start_cluster, release, released_root, tmp_path, monkeypatch
):
    lacking = WITH_PATCHES if release == "0.3.0" else ()
    trees = {name: outcome for name, outcome in TREES.items() if name not in lacking}
    monkeypatch.setenv("PYTHONHASHSEED", workflows.HASH_SEED)
    monkeypatch.setenv(workflows.EFFECTS_VARIABLE, str(tmp_path / "effects"))
    released = program(released_root)
    modules = (workflows.__name__, workflow_trees.__name__)
    cluster = await start_cluster(workers=0, node_program=released, modules=modules)
    cluster.programs["old"] = released
    async with Client(cluster.urls) as client:
        upgrade = Upgrade(cluster, client, trees)

        await upgrade.run()

        assert (await client.cluster())["rules"] == NEWEST_VERSION
        alone = await upgrade.outcomes("alone")
        assert await upgrade.outcomes("before") == alone
        assert await upgrade.outcomes("during") == alone
        trees_alone = await upgrade.tree_outcomes("alone")
        for group in ("before", "during", "after-old"):
            assert await upgrade.tree_outcomes(group) == trees_alone, group
        assert await upgrade.tree_outcomes("after-new") == trees
        for group in ("alone", "after-old", "after-new", "after-old-new"):
            for type_, (status, result, effects) in (await upgrade.outcomes(group)).items():
                items = map(str, NUMBERS) if type_ == "set_of_numbers" else LETTERS
                assert (status, result) == ("completed", effects), (group, type_)
                assert sorted(effects) == sorted(items), (group, type_)
    assert all(effects_of(f"before/{each}", worker=by) for each in LOOPS for by in ("old", "new"))
