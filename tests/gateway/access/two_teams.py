"""Two teams on one node, whose tasks are linked in every way. An administrator sets them up.

Each text of the other team has the marker `zq-`, except for what that team hands over on purpose.
"""

import itertools
from typing import NamedTuple

from quorate.cluster.state_machine.operations.records import Operations
from quorate.cluster.state_machine.workflows.records import Deletions, Workflows
from quorate.protocol.wire.ids import new_id
from tests.intervals import DECADE
from tests.marked_cluster import marker
from tests.waiting import wait_until

LINE = {"time": "2030-01-01T00:00:00Z", "attempt": 1, "message": marker("log_line")}
SAME_KEYS = (
    {"idempotency_key": "same"},
    {"unique": "unfinished", "unique_key": "same"},
    {"unique": "unfinished"},
    {"debounce": 3_600, "unique_key": "same"},
    {"key": "same"},
)
_numbers = itertools.count()


class Known(NamedTuple):
    """A task. That of the other team has a *link*, which says what it is to our tasks."""

    id: str
    link: str | None
    lease_token: int = 1


class TwoTeams:
    def __init__(self, admin, replica):
        self._admin, self._replica = admin, replica
        self.name = f"team{next(_numbers)}"  # Also for keys, so that earlier ones do not count.
        self.ours, self.theirs = f"{self.name}.ours", f"{marker('queue')}.{self.name}"
        self.fresh = f"{self.name}.fresh"  # A further queue of ours, for new tasks.
        self.tasks, self.workers, self.operations = [], {}, []
        self.named = set()  # The ids of their tasks that one of our tasks names.
        self.own_address = replica.settings.members["node1"]
        self.schedules = [self.ours, f"{self.name}.moved", self.theirs]

    async def do(self, call, /, **body):
        reply = await self._admin.call(call, body, timeout_seconds=60)
        assert reply.status < 300, (call, reply)
        return reply.value

    def our_task(self, **options):
        return {"type": self.name, "data": 1, "queue": self.ours, "tenant": "acme"} | options

    def their_task(self, **options):
        task = {"type": marker("type"), "data": marker("data"), "queue": self.theirs}
        return task | {"tenant": marker("tenant"), "meta": {"a": marker("meta")}} | options

    def same_keys(self):
        """Options with which both teams submit equal tasks."""
        for keys in SAME_KEYS:
            named = {name: self.name for name, value in keys.items() if value == "same"}
            yield {"type": f"{self.name}.same", "data": 1, "tenant": "acme"} | keys | named

    async def fill(self):
        self.first_cursor = (await self.do("subscribe"))["next"]
        for queue, name in ((self.ours, "ours"), (self.theirs, marker("worker"))):
            abilities = {"steps": True, "replay": 3, "slots": 99}
            registered = await self.do("register", queues=[queue], name=name, **abilities)
            self.workers[queue] = registered["worker_id"]
        await self._their_own_tasks()
        await self._children()
        await self._parents()
        await self._other_links()
        await self._schedules()
        for queue, value in ((self.ours, 1), (self.theirs, marker("value"))):
            await self.do("put_key", bucket=queue, key="key", value=value)
            await self.do("publish", name=queue, data=value)
            await self.do("set_queue", name=queue, weight=2, owners=["tasks"])
            self.operations.append((await self.do("wake_tasks", queue=queue, key="-"))["operation"])
        await self.settle()
        return self

    async def settle(self):
        """Wait for what a command leaves to later entries."""

        def is_idle():
            of = self._replica.machine.state.of
            follow_ups = of(Workflows).cancellations, of(Workflows).endings, of(Workflows).revivals
            return not any((*follow_ups, of(Deletions).orphans, of(Operations).open))

        await wait_until(is_idle)

    async def their_state(self):
        """Their tasks by id, and their settings by name."""
        tasks = (await self.do("tasks", queue=self.theirs, limit=500))["tasks"]
        for task in tasks:  # Counts without any step say no more than none.
            if not any((task.get("step_counts") or {}).values()):
                task.pop("step_counts", None)
        queue = await self.do("queue", name=self.theirs)
        worker = await self.do("worker", id=self.workers[self.theirs])
        return {task["id"]: task for task in tasks} | {
            "queue": (queue["settings"], queue["paused"], queue["owners"]),
            "worker": worker["status"],
            "schedule": await self.do("schedule", name=self.theirs),
            "key": await self.do("key", bucket=self.theirs, key="key"),
        }

    def _task(self, link, **options):
        return self.our_task(**options) if link is None else self.their_task(**options)

    async def _waiting(self, link, **options):
        """A task that no worker takes."""
        task = self._task(link, **{"requires": ["nothing"]} | options)
        self.tasks.append(Known((await self.do("submit", **task))["task_id"], link))
        return self.tasks[-1]

    async def _running(self, link, **options):
        await self.do("submit", **self._task(link, **options))
        return await self._lease(link)

    async def _lease(self, link):
        worker = self.workers[self.ours if link is None else self.theirs]
        (lease,) = (await self.do("lease", id=worker, wait=30, steps=True, replay=3))["tasks"]
        self.tasks.append(Known(lease["id"], link, lease["lease_token"]))
        return self.tasks[-1]

    async def _report(self, call, task, **body):
        return await self.do(call, id=task.id, lease_token=task.lease_token, **body)

    async def _child(self, parent, link, name="child#1", **step):
        """A running child. Parent and child name each other."""
        steps = [{"name": name, "task": self._task(link), **step}]
        await self._report("add_steps", parent, steps=steps, replay=3)
        child = await self._lease(link)
        if None in (parent.link, link):
            self.named |= {parent.id, child.id}
        return child

    async def _suspend(self, task, *names):
        page = await self.do("steps", id=task.id)
        until = [[name] for name in names or ["child#1"]]
        await self._report("suspend", task, until=until, cursor=page["next"], replay=3)

    async def _fail(self, *tasks, error="declined"):
        """A step shows the error of its child, so only other errors are marked."""
        for task in tasks:
            await self._report("fail", task, error=error, retry=False)

    async def _their_own_tasks(self):
        await self._waiting("none")
        await self._fail(await self._running("none"), error=marker("error"))
        await self._report("complete", await self._running("none"), result=marker("result"))
        retrying = await self._running("none")
        await self._report("fail", retrying, error=marker("error"), retry_after=3_600)
        running = await self._running("none")
        await self._report("progress", running, progress=marker("progress"))
        await self._report("emit", running, offset=0, values=[marker("output")])
        await self._report("keep_logs", running, offset=0, lines=[LINE])
        await self._waiting("none", type=self.name, data=1, tenant="acme", meta={})  # Like ours.

    async def _children(self):
        blocked = await self._running(None)
        await self._child(blocked, "child")
        await self._child(blocked, "child", "refund#1", compensates="failure")
        await self._suspend(blocked, "child#1", "refund#1")

        root = await self._running(None)
        middle = await self._child(root, None)
        await self._child(middle, "child")
        await self._suspend(middle)
        await self._suspend(root)

        self.parent = await self._running(None)
        await self._child(self.parent, "child")

        for link in ("ended child", None):
            failed = await self._running(None)
            await self._fail(await self._child(failed, link), failed)
        await self._waiting("dependant", depends_on=[failed.id])

    async def _parents(self):
        blocked = await self._running("parent")
        await self._child(blocked, None)
        await self._suspend(blocked)

        failed = await self._running("ended parent")
        await self._fail(await self._child(failed, None))
        await self._fail(failed, error=marker("error"))

    async def _other_links(self):
        callback = {"type": f"{self.name}.callback", "queue": self.theirs}
        ours, theirs = await self._running(None, notify=callback), self.tasks[0]
        await self._waiting("dependant", depends_on=[ours.id])
        await self._waiting("none", origin=ours.id)
        await self._waiting(None, origin=theirs.id, depends_on=[theirs.id])
        await self._report("fail", await self._running(None), error="again", retry_after=3_600)

        callback = {"type": f"{self.name}.callback", "queue": self.fresh}
        plain = {"type": "telling", "queue": "telling"}  # Our callback gets these.
        telling = await self.do("submit", **plain, data=marker("data"), notify=callback)
        await self.do("cancel", id=telling["task_id"])
        self.named.add(theirs.id)

        for task in self.same_keys():
            await self._waiting("none", **task)
        task = self.their_task(
            type=f"{self.name}.chat", data=1, tenant="acme", requires=["nothing"]
        )
        sent = await self.do("send", name="said", task=task, data=marker("message"), id=self.name)
        self.tasks.append(Known(sent["task_id"], "none"))

    async def _schedules(self):
        ours, moved, theirs = self.schedules
        for name, link in ((ours, None), (moved, "none"), (theirs, "none")):
            task = self._task(link, requires=["nothing"])
            await self.do("put_schedule", name=name, every=DECADE, task=task, owners=["tasks"])
            self.tasks.append(Known(new_id(), link))
            await self.do("run_schedule", name=name, id=self.tasks[-1].id)
            if name == moved:
                self.named.add(self.tasks[-1].id)
        task = self.our_task()
        await self.do("put_schedule", name=moved, every=DECADE, task=task, owners=["tasks"])
