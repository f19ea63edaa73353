"""The role `submit` deletes only tasks whose work is over, as Celery's `forget()` needs it."""

import pytest

from quorate import Client, RequestRefused, TaskUnknown

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest.mark.parametrize("end", ["complete", "cancel", "fail", "wait", "workflow"])
async def test_the_role_submit_deletes_only_a_plain_task_that_is_over(guarded, end):
    elsewhere = [(["operate"], ["other"])]
    async with (
        Client(guarded.url, token=guarded.issue(f"all-{end}", ["admin"])) as admin,
        Client(guarded.url, token=guarded.issue(end, ["submit"], [end], grants=elsewhere)) as web,
    ):
        handle = await web.submit("t", queue=end)
        if end == "cancel":
            await handle.cancel()
        elif end != "wait":
            worker = await admin.call("register", {"queues": [end], "steps": True})
            (task,) = await admin.lease(worker["worker_id"], wait=30)
            leased = {"id": task["id"], "lease_token": task["lease_token"]}
            if end == "workflow":
                await admin.call("add_steps", leased | {"steps": [{"name": "s", "result": 1}]})
            failure = {"error": "no", "retry": False} if end == "fail" else {}
            await admin.call("fail" if failure else "complete", leased | failure)

        if end not in ("complete", "cancel"):
            with pytest.raises(RequestRefused, match="forbidden"):
                await web.delete_task(handle.id)
        await (web if end in ("complete", "cancel") else admin).delete_task(handle.id)

        with pytest.raises(TaskUnknown):
            await admin.task(handle.id)
