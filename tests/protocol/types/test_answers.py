"""The answers of a real node have the types that the client's methods promise."""

import inspect
from contextlib import aclosing
from typing import get_args, get_type_hints

import pytest

from quorate import Client, Submission, types
from tests.protocol.types.checking import mismatches
from tests.protocol.types.test_declarations import return_types

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.usefixtures("http")]

RETURNED = return_types(Client)


class Checked:
    """A client that checks each answer. Of an iterator, it returns the first item."""

    def __init__(self, client):
        self.client, self.used = client, set()

    def __getattr__(self, name):
        async def check(*args, **kwargs):
            hint, answer = RETURNED[name], getattr(self.client, name)(*args, **kwargs)
            if inspect.isasyncgen(answer):
                async with aclosing(answer):
                    hint, answer = get_args(hint)[0], await anext(answer)
            else:
                answer = await answer
            if name == "put_schedule" and "dry_run" not in kwargs:
                hint = types.ScheduleWithChange
            # An operation may end at once. `operation` shows the same type.
            assert answer != [] or name == "operations", f"{name} has shown nothing"
            assert not mismatches(answer, plain(hint), name)
            self.used.add(name)
            return answer

        return check


def plain(hint):
    """*hint* without `Annotated`."""
    return get_type_hints(type("Holder", (), {"__annotations__": {"it": hint}}))["it"]


async def use_settings(client):
    await client.set_queue("default", rate="1000/s", tenant_weights={"acme": 2})
    await client.set_limit("api", concurrency=5, rate="1000/s", per="tenant")
    await client.put_schedule("daily", Submission("other"), cron="0 0 * * *", dry_run=True)
    await client.put_schedule("daily", Submission("other"), cron="0 0 * * *")
    await client.cancel((await client.run_schedule("daily"))["task_id"])
    await client.client.bucket("b").put("key", 1)
    for method in ("pause_schedule", "resume_schedule", "schedule"):
        await getattr(client, method)("daily")
    await client.limit("api")
    await client.resume_limit("api")
    await client.queue("default")


async def use_a_worker(client):
    for _ in range(2):
        await client.call("send", {"name": "go", "id": "once", "task": {"type": "chat"}})
    options = {"tenant": "acme", "key": "k", "limits": ["api"], "notify": {"type": "hook"}}
    task = (await client.client.submit("t", b"1", unique=60, timeout=60, **options)).id
    worker = (await client.register(types=["t"], steps=True, code_version="1"))["worker_id"]

    async def leased():
        (lease,) = await client.lease(worker, wait=10)
        return task, lease["lease_token"]

    async def failed():
        await client.fail(*await leased(), "no", retry=False, exception={"type": "Declined"})

    run = await leased()
    await client.heartbeat(worker, [run[1]])
    await client.progress(*run, 0.5)
    await client.add_steps(*run, [{"name": "a#1", "error": "no", "exception": {"type": "No"}}])
    await client.worker(worker)
    await client.suspend(*run, [["signal:go#1"]])
    await client.task(task)
    await client.waits()
    await client.signal(task, "go", id="once")
    await client.signal(task, "go", id="once")
    await client.steps(task)
    await client.steps_page(task)
    await client.call("newest_step", {"id": task, "name": "a"})
    await client.restart(*await leased(), "checkpoint")
    await client.release(*await leased())
    await failed()
    for method in ("error_groups", "dead_letters", "dead_letters_page"):
        await getattr(client, method)()
    await client.retry_dead_letter(task)
    await failed()
    await client.retry(task)
    await failed()
    await client.resume_preview(task)
    await client.resume_preview(type="none")
    await client.resume_tasks(type="none", over=60)
    await client.resume(task)
    await client.signal_in_maintenance(task, "go")
    await client.wake(task)
    await client.run_now(task)
    await client.run_tasks_now(type="none")
    run = await leased()
    await client.complete(*run, 1)
    await client.complete(*run, 1)
    await client.task_events(task)
    await client.workers()
    await client.call("worker_work", {"id": worker})
    await client.drain(worker)
    await client.call("report_declarations", {"worker": worker, "problem": "limit crm"})
    await client.call("announce_stop", {"id": worker})


async def use_maintenance(client):
    await client.call("set_encryption_rule", {"type": "secret", "clear": ["name"]})
    await client.call("encryption_rules")
    await client.call("declare_types", {"application": "shop", "types": ["secret"]})
    await client.call("declare_types", {"types": ["secret"]})
    await client.call("declare", {"modules": {"shop": {"limit crm": "1"}}})
    await client.call("check_declarations", {"items": {"limit crm": "2"}})
    await client.call("hold_queue", {"queue": "held"})
    await client.refuse_type("bad", "a reason")
    await client.begin_maintenance()
    operation = await client.purge_queue("purged")
    await client.operation(operation)
    await client.operations()
    await client.cancel_operation(operation)
    await client.erasure(await client.erase_tenant("nobody"))
    await client.maintenance()
    await client.end_maintenance()
    await client.accept_type("bad")
    await client.set_audit_retention(days=30)
    await client.audit_page()
    await client.audit()


async def use_lists(client):
    await client.events(from_oldest=True)
    for method in (
        "tasks", "tasks_page", "queues", "limits", "schedules", "buckets", "health", "cluster",
        "statistics", "type_statistics", "tenant_statistics", "queue_statistics", "symptoms",
        "problems", "waiting_tasks",
    ):  # fmt: skip
        await getattr(client, method)()


async def use_deletions(client):
    for name in ("delete_task", "delete_dead_letter"):
        handle = await client.client.submit("doomed", queue="doomed")
        worker = await client.register(queues=["doomed"])
        (lease,) = await client.lease(worker["worker_id"], wait=10)
        await client.fail(handle.id, lease["lease_token"], "no", retry=False)
        await client.preview("delete", handle.id)
        await getattr(client, name)(handle.id)


@pytest.mark.slow
async def test_every_typed_method_answers_as_it_is_annotated(url):
    typed = {name for name, hint in RETURNED.items() if "protocol.types" in repr(hint)}

    async with Client(url) as client:
        checked = Checked(client)
        for use in (use_settings, use_a_worker, use_maintenance, use_lists, use_deletions):
            await use(checked)

    assert len(typed) > 50
    assert typed - checked.used == {"set_schedule"}  # It is `put_schedule`.
