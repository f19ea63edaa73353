"""Runs groups of one workflow of each type, from pause to pause. It judges nothing.

It also runs with the packages of releases. `workflow_groups URL TREE_TYPE...` runs the group
`alone` to its end, and begins the group `before`.
"""

import asyncio
import sys

from quorate import Client
from tests.upgrade.pauses import ENDS, LOOPS, advance, advance_tree, end_of, finish, reach, submit
from tests.upgrade.workflows_of_0_3_0 import effects_of


class Groups:
    """The workflows that have begun, by group and type."""

    def __init__(self, client, tree_types):
        self.client, self.tree_types = client, tree_types
        self.handles = {}
        self.trees = {}

    async def adopt(self):
        """Take over the workflows that another process has begun."""
        for types, handles in ((LOOPS, self.handles), (self.tree_types, self.trees)):
            for type_ in types:
                async for task in self.client.tasks(type=type_):
                    name = task["data"]["name"] if type_ == "set_in_data" else task["data"]
                    handles[name.partition("/")[0], type_] = self.client.handle(task["id"])

    async def begin(self, group):
        rules = (await self.client.cluster()).get("rules", 0)  # Early releases do not tell them.
        for type_ in LOOPS:
            if type_ == "changing_arguments" and rules >= 11:
                continue  # A workflow that begins now stops at its fresh ids.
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

    async def outcomes(self, group):
        """The status, the result and the effects of each type."""
        return {
            type_: (*await end_of(self.handles[group, type_]), effects_of(f"{group}/{type_}"))
            for type_ in LOOPS
            if (group, type_) in self.handles
        }


async def main(url, *tree_types):
    async with Client(url) as client:
        groups = Groups(client, tree_types)
        await groups.begin("alone")
        await groups.finish()
        await groups.begin("before")
        await groups.advance()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
