"""A cluster in which several teams have the same kinds of tasks, schedules, workers and keys."""

import re
from contextlib import suppress

from quorate.client.errors import WorkerLost
from tests.intervals import DECADE

QUEUES = ("billing.eu", "mail")


def secrets_in(text):
    """The queues whose content is in *text*."""
    return set(re.findall(r"secret of (billing\.\w\w|mail)", text))


class Teams:
    """`names` has a name for each id, which stays the same when the cluster is filled again."""

    def __init__(self, client):
        self.client, self.names = client, {}

    def named(self, text):
        for id_, name in self.names.items():
            text = text.replace(id_, name).replace(f"…{id_[-6:]}", name)
        return text

    def with_ids(self, text):
        for id_, name in self.names.items():
            text = text.replace(name, id_)
        return text

    def states(self):
        tasks = {each["id"]: each["status"] for each in self.client.tasks()}
        return tasks | {each["name"]: each["paused"] for each in self.client.schedules()}

    def keep_workers(self):
        try:
            for id_ in [each for each, name in self.names.items() if name.endswith(" worker>")]:
                self._call("heartbeat", id=id_, lease_tokens=[])
        except WorkerLost:  # On a busy host, one page can take longer than a lease.
            self.fill()

    def fill(self):
        """Undo whatever a button has done."""
        self._call("end_maintenance")
        for worker in self.client.workers():
            with suppress(WorkerLost):
                self._call("leave", id=worker["id"])
        while tasks := self._call("tasks")["tasks"]:
            for each in tasks:  # A deletion skips the workflows that have not ended.
                if "replay" in each and each["status"] in ("pending", "processing", "blocked"):
                    self.client.cancel(each["id"], force=True)
            self._call("delete_tasks", all=True)
        for limit in self._call("limits")["limits"]:
            self._call("delete_limit", name=limit["name"])
        self.names = {}
        self._call("set_limit", name="api", concurrency=9)
        for queue in QUEUES:
            self._fill(queue)
        self._begin("billing.us")
        self._fail(self._run("failed"))

    def _call(self, operation, /, **body):
        return self.client.call(operation, body)

    def _begin(self, queue):
        self._queue, self._secret = queue, f"secret of {queue}"
        self._task = {"type": "job", "queue": queue, "data": self._secret}
        self._call("resume_queue", name=queue)
        self._call("set_queue", name=queue)
        worker = self._call("register", name=queue, queues=[queue], slots=9, steps=True)
        self._worker = worker["worker_id"]
        self.names[self._worker] = f"<{queue} worker>"

    def _fill(self, queue):
        self._begin(queue)
        self._fail(self._run("failed", tenant="acme", meta={"order": "1"}))
        broken = self._run("broken", type="flow")
        self._call("add_steps", **broken, steps=[{"name": "pay", "error": self._secret}], replay=3)
        self._fail(broken, "declined")  # The teams share this error.
        parent = self._run("blocked", type="flow")
        # A monitor gets such names too, so the graph folds the children alike for everybody.
        steps = [{"name": f"child#{number}", "task": self._task} for number in (1, 2)]
        self._call("add_steps", **parent, steps=steps, replay=3)
        for name in "ab":
            self._fail(self._lease(f"child {name}"))
        cursor = self._call("steps", id=parent["id"])["next"]
        self._call("suspend", **parent, until=[[f"signal:{queue}#1"]], cursor=cursor)
        pending = self._call("submit", **self._task, key="k", delay=DECADE / 100)
        self.names[pending["task_id"]] = f"<{queue} scheduled>"
        self._call("put_schedule", name=queue, every=DECADE, task=self._task)
        self._call("resume_schedule", name=queue)
        self._call("put_key", bucket=queue, key="k", value=self._secret)

    def _run(self, name, **options):
        self._call("submit", **self._task | options)
        return self._lease(name)

    def _lease(self, name):
        (task,) = self._call("lease", id=self._worker, steps=True, max=1)["tasks"]
        self.names[task["id"]] = f"<{self._queue} {name}>"
        return {"id": task["id"], "lease_token": task["lease_token"]}

    def _fail(self, lease, error=None):
        self._call("fail", **lease, error=error or self._secret, retry=False)
