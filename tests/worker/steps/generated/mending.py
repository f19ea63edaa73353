"""An operator, who mends a workflow as its errors, its preview and the manual advise.

Each child with steps has a tenant of its own. Apart from the backup, it acts only through the API.
"""

from __future__ import annotations

import asyncio
import random
import re
import zlib
from contextlib import suppress

from quorate import RequestRefused, TaskUnknown
from quorate.cluster import codec
from tests.worker.steps.generated.ledger import Mend
from tests.worker.steps.generated.mending_rules import lineage
from tests.worker.steps.generated.user import Plan, User

MENDS = ("child", "child", "parent", "erase", "restore", "field")
_ADVICE = re.compile(r": quorate resume ([-\w]+)( --alone)?(?=\. |$)")


def mending_plans(program, alone, settings):
    """The plans for a program, given the user who has left it *alone*."""
    dice, ledger = random.Random(f"mending {program.seed}"), alone.ledger
    if not (settings.mends and alone.points and any(each.piece for each in ledger.runs)):
        return
    has_failed = any(each.status == "failed" for each in ledger.endings[0].with_descendants)
    for _ in range(min(alone.points, 2 * (settings.points or alone.points))):
        yield Plan(
            cuts=(dice.randrange(2 * alone.points),) * (dice.random() < 0.3),
            cancel=None if has_failed and dice.random() < 0.6 else dice.randrange(alone.points),
            by_filter=dice.random() < 0.3,
            mends=tuple(dice.choices(settings.mends, k=3)),
        )


class Operator(User):
    def __init__(self, client, task_id, plan, cluster, counts):
        super().__init__(client, task_id, plan)
        self._cluster, self._counts = cluster, counts
        self._pieces = {}  # By tenant.

    def child_handler(self, handler, label):
        tenant = f"{self.task_id}.{zlib.crc32(label.encode())}"
        self._pieces[tenant] = label
        return handler.using(tenant=tenant)

    async def follow(self, patience_seconds):
        status = await self._await_end(patience_seconds)
        for action in self.plan.mends:
            if self.ledger.mix_ups or status.startswith("still"):
                return
            if action == "child":
                mend = await self._retry_child()
            elif status == "completed":
                continue
            else:
                await self._prepare(action, patience_seconds)
                mend = await self._retry_parent(self.task_id)
            if mend is not None:
                self.ledger.mends.append(mend)
                status = await self._await_end(patience_seconds)

    def _note(self, what, *details):
        self._counts[f"operator: {what}"] += 1
        self.ledger.lines.append(f"operator: {what} {details}")

    async def _prepare(self, action, patience_seconds):
        if action == "field":
            self.has_new_field = True
            self._note("deploys a field")
        elif action == "restore":
            await self._delete_and_resubmit(await self._back_up(), patience_seconds)
        elif action == "erase":
            tenants = [e["tenant"] for e in await self._tree() if e["tenant"] in self._pieces]
            if tenants:
                await self._erase(self._dice.choice(tenants), len(self.ledger.endings) - 1)

    async def _tree(self):
        """The descendants that the steps show."""
        found, ids = [], [self.task_id]
        for parent in ids:
            for child in filter(None, [e["task_id"] for e in await self._client.steps(parent)]):
                with suppress(TaskUnknown):
                    found.append(await self._client.task(child))
                    self.ledger.parents[child] = parent
                    ids.append(child)
        return found

    async def _retry_child(self):
        tree = await self._tree()
        if not (broken := [each for each in tree if each["status"] != "completed"]):
            return None
        child = self._dice.choice(broken)
        mend = Mend(child=child["id"], others=frozenset(each["id"] for each in tree))
        parent, fields = child["parent"], ("parent", "tenant", "status")
        alike = [each for each in tree if all(each[name] == child[name] for name in fields)]
        if self.plan.by_filter and len(alike) == 1:
            filters = {"parent": parent, "tenant": child["tenant"], "status": child["status"]}
            if await self._operate(self._client.retry_tasks, **filters):
                self._note("retries a child by a filter", mend.child)
                return mend
        try:
            await self._client.retry(mend.child)
        except RequestRefused as error:
            self._note("is refused", error.detail)
            if (advice := _ADVICE.search(error.detail)) is None:
                return None
            if not advice[2]:
                return await self._retry_parent(advice[1])
            await self._client.retry(mend.child, alone=True)
            self._note("retries a child alone", mend.child)
        else:
            self._note("retries a child", mend.child)
        return mend

    async def _retry_parent(self, task_id):
        try:
            await self._client.retry(task_id)
        except RequestRefused as refusal:
            if "was cancelled" not in refusal.detail:
                self.ledger.bad_advice.append(str(refusal))
            return None
        self._note("retries a parent", task_id)
        return Mend()

    async def _erase(self, tenant, retries):
        self._note("erases a tenant", self._pieces[tenant])
        erasure = await self._client.erase_tenant(tenant)
        while (await self._client.erasure(erasure))["stage"] == "tasks":  # noqa: ASYNC110 - It has no wait.
            await asyncio.sleep(0.005)
        self.ledger.erased[self._pieces[tenant]] = retries

    async def _back_up(self):
        """A backup of all workflows for each one would be slow, so this reads the node's state."""
        from quorate.cli.commands import whole_workflows  # noqa: PLC0415 - Transcripts run 0.5.0.

        async def back_up():
            state = self._cluster._replica.machine.state
            root = state.task(self.task_id)
            return [codec.pack_command(each) for each in whole_workflows.parts(state, root)]

        return await asyncio.to_thread(self._cluster._node_portal.run, back_up())

    async def _delete_and_resubmit(self, parts, patience_seconds):
        await self._operate(self._client.delete_tasks)
        descendants = self.ledger.endings[-1].descendants
        for each, ending in descendants.items():
            if not all(map(descendants.get, lineage(self.ledger, each) - {self.task_id})):
                if ending is not None:  # Nothing leads to it any more, and its tenant is another.
                    self._note("leaves a descendant of an erased child", each)
                continue
            await self._await_deletion(each, patience_seconds)
        for part in parts:
            await self._client.call("resubmit", {"id": self.task_id, "part": part})
        self._note("deletes and resubmits")

    async def _await_deletion(self, task_id, patience_seconds):
        try:
            async with asyncio.timeout(patience_seconds):
                while task := await self._client.task(task_id):  # noqa: ASYNC110 - It has no wait.
                    await asyncio.sleep(0.005)
        except TaskUnknown:
            pass
        except TimeoutError:
            self.ledger.bad_advice.append(f"the deletion has left {task}")

    async def _interrupt(self, context, *, cuts, cancels):
        if not (cancels and context.tenant in self._pieces):
            await super()._interrupt(context, cuts=cuts, cancels=cancels)
            return
        if cuts:
            await self._release(context)
        if self.plan.mends[0] == "erase":
            await self._erase(context.tenant, len(self.ledger.endings))
        else:
            self._note("cancels a tenant", self._pieces[context.tenant])
            await self._operate(self._client.cancel_tasks, tenant=context.tenant)

    def _start(self, request):
        async def unless_erased():
            with suppress(TaskUnknown):
                await request

        return super()._start(unless_erased())
