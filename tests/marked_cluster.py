"""Fills a cluster so that each place that takes a user's text has its own marker, `zq-PLACE-qz`."""

import re

from quorate.client.client import Client
from quorate.client.connection import Connection
from quorate.client.credentials import Credentials
from quorate.protocol.wire.ids import new_id
from tests.intervals import DECADE

TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


def marker(place):
    return f"zq-{place}-qz"


def places_in(text):
    return set(re.findall(r"zq-([a-z_]+)-qz", text))


class Marked:
    """`places` has the places of all markers that were sent, and `tasks` the ids by their state."""

    def __init__(self):
        self.places, self.tasks = set(), {}

    async def fill(self, url, token):
        self._connection = await Connection.open(url, credentials=Credentials(token))
        async with Client(url, token=token) as client:
            large = await client.submit("large", marker("large") + " " * (1 << 20), queue="idle")
        self.tasks["large"] = large.id
        self.places.add("large")
        await self._settings()
        await self._ended_tasks()
        await self._unfinished_tasks()
        await self._workflow()
        await self._others()
        await self._connection.close()
        return self

    async def _call(self, operation, /, extras=None, **body):
        self.places |= places_in(repr((body, extras)))
        answer = await self._connection.call(
            operation, body, extras=extras or {}, timeout_seconds=60
        )
        assert answer.status < 300, answer
        return answer.value

    async def _submit(self, state, **options):
        task = {"type": marker("type"), "queue": marker("queue"), "tenant": marker("tenant")}
        task |= {"id": new_id(), "data": {marker("data_name"): marker("data")}} | options
        trace = {"traceparent": TRACEPARENT, "tracestate": f"a={marker('tracestate')}"}
        self.tasks[state] = (await self._call("submit", extras=trace, **task))["task_id"]

    async def _run(self, state, **options):
        await self._submit(state, **options)
        (task,) = (await self._call("lease", id=self.worker, wait=30, steps=True))["tasks"]
        return {"id": task["id"], "lease_token": task["lease_token"]}

    async def _settings(self):
        owners, weights = [marker("owner")], {marker("tenant"): 2}
        await self._call("set_queue", name=marker("queue"), owners=owners, tenant_weights=weights)
        await self._call("set_limit", name=marker("limit"), concurrency=9, per="tenant")
        options = {marker("type"): {"meta": {"a": marker("type_meta")}}}
        await self._call("set_type_options", options=options)
        names = {"name": marker("worker"), "code_version": marker("code_version")}
        serves = {"queues": [marker("queue")], "tags": [marker("tag")], "steps": True}
        self.worker = (await self._call("register", slots=9, **names, **serves))["worker_id"]

    async def _ended_tasks(self):
        lease = await self._run(
            "completed",
            meta={marker("meta_name"): marker("meta")},
            argument=marker("argument"),
            idempotency_key=marker("idempotency_key"),
            requires=[marker("tag")],
            limits={marker("limit"): 1},
            notify={"type": "tell", "queue": "idle"},
        )
        await self._call("complete", **lease, result=marker("result"))
        lease = await self._run("failed", unique="waiting", unique_key=marker("unique_key"))
        await self._call("fail", **lease, **_failure(""), retry=False)

    async def _unfinished_tasks(self):
        lease = await self._run("snoozed")
        await self._call("fail", **lease, error=marker("snooze"), retry_after=999, counts=False)
        lease = await self._run("processing", key=marker("key"))
        report = {"progress": marker("progress"), "checkpoint": marker("checkpoint")}
        await self._call("progress", **lease, progress=report)
        await self._call("emit", **lease, offset=0, values=[marker("output")])
        line = {"time": "2030-01-01T00:00:00Z", "attempt": 1, "level": "info"}
        line |= {"logger": marker("logger"), "message": marker("log_line")}
        await self._call("keep_logs", **lease, offset=0, lines=[line])
        await self._submit("behind a key", key=marker("key"))
        await self._submit("dependent", depends_on=[self.tasks["completed"], lease["id"]])

    async def _workflow(self):
        lease = await self._run("blocked")
        child = {"type": "child", "queue": "idle", "data": marker("child_data")}
        steps = [
            {"name": marker("step"), "result": marker("step_result"), "inputs": marker("inputs")},
            {"name": marker("failed_step"), **_failure("step_")},
            {"name": marker("sleep"), "sleep": 999},
            {"name": marker("child"), "task": child},
        ]
        signal = {"name": marker("signal"), "data": marker("signal_data")}
        await self._call("signal", task_id=lease["id"], **signal)
        page = await self._call("add_steps", **lease, steps=steps, warnings=[marker("warning")])
        until = [[f"signal:{marker('awaited')}#1"], [marker("sleep")], [marker("child")]]
        await self._call("suspend", **lease, until=until, cursor=page["next"])

    async def _others(self):
        task = {"type": marker("type"), "queue": "idle", "data": marker("schedule_data")}
        task |= {"meta": {"a": marker("schedule_meta")}, "key": marker("schedule_key")}
        await self._call("put_schedule", name=marker("schedule"), every=DECADE, task=task)
        await self._call("run_schedule", name=marker("schedule"))
        await self._call("pause_schedule", name=marker("schedule"), note=marker("note"))
        entry = {"key": marker("store_key"), "value": marker("store_value")}
        await self._call("put_key", bucket=marker("bucket"), **entry)
        await self._call("publish", name=marker("topic"), data=marker("message"))
        self.operation = (await self._call("cancel_tasks", text=marker("filter")))["operation"]
        await self._call("refuse_type", type="refused", reason=marker("refusal"))
        await self._call("begin_maintenance", reason=marker("maintenance"))


def _failure(prefix):
    exception = {
        "type": marker("exception_type"),
        "traceback": marker(f"{prefix}traceback"),
        "attributes": {marker(f"{prefix}attribute_name"): marker(f"{prefix}attribute")},
    }
    return {"error": marker(f"{prefix}error"), "exception": exception}
