"""Moves the workflows of this folder from pause to pause. It judges nothing."""

import asyncio
import os
from unittest.mock import patch

from tests.upgrade.workflows_of_0_3_0 import LETTERS
from tests.waiting import wait_until

ENDS = ("completed", "failed", "cancelled", "expired")
LOOPS = ("set_of_strings", "set_of_numbers", "set_in_data", "branches", "changing_arguments")


async def submit(client, type_, name):
    data = {"name": name, "items": list(LETTERS)} if type_ == "set_in_data" else name
    return await client.submit(type_, data)


async def reach(handle, *statuses):
    """Wait until the task has one of the *statuses*, and return that one."""

    async def reached():
        status = await handle.status()
        return status if status in statuses else None

    return await wait_until(reached, what=f"{handle.id} to be {statuses}")


async def advance(handles):
    """Let each workflow run to its next pause or its end. Return whether all have ended.

    A signal is sent only to a blocked workflow, so that each pause causes a replay.
    """

    async def advance_one(handle):
        if await reach(handle, "blocked", *ENDS) == "blocked":
            await handle.signal("go")
        return await reach(handle, "blocked", *ENDS) in ENDS

    return all(await asyncio.gather(*map(advance_one, handles)))


async def advance_tree(client, handle):
    """Like `advance` for one workflow, whose pauses may be in its descendants."""

    async def pausing(task_id):
        """The ids of the tasks at a pause, or None if some task can still go on."""
        task = await client.handle(task_id).task()
        if task["status"] != "blocked":
            return [] if task["status"] in ENDS and task_id == handle.id else None
        steps = await client.handle(task_id).steps()
        children = [e["task_id"] for e in steps if e["kind"] == "task" and e["status"] == "open"]
        if children:
            return await pausing(*children)
        return [task_id] if "signal:go#" in str(task["blocked_on"]) else None

    async def rest():
        return None if (found := await pausing(handle.id)) is None else [found]

    async def await_rest():
        return (await wait_until(rest, what=f"{handle.id} to pause"))[0]

    for task_id in await await_rest():
        await client.signal(task_id, "go")
    return not await await_rest()


async def finish(handles):
    for _ in range(2 * len(LETTERS)):
        if await advance(handles):
            return
    raise AssertionError("a workflow does not end")


async def end_of(handle):
    """The status of a task after its end, and its result or its error."""
    # Old releases run the rest of this file too, and could not import these.
    from quorate.conversion.encryption.envelopes import opened  # noqa: PLC0415
    from tests.upgrade.workflows_of_0_4_0 import ENCRYPTION  # noqa: PLC0415

    task = await handle.ended(timeout=60)
    # On a worker with keys, a step without a type makes its run encrypt an untyped result too.
    with patch.dict(os.environ, ENCRYPTION):
        result = opened(task.get("result"))
    return task["status"], task["error"] if task["status"] == "failed" else result
