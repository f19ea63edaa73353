"""Pauses workflows over the API, as a worker does that reports the last attempt of a step."""

from quorate.base.values.step_values import NEWEST_REPLAY, PAUSING_ATTEMPTS

ERROR = "ApiError: the carrier answered HTTP 503"


async def pause(client, queue, *, child_queue=None):
    """Submit a workflow whose step `ship#1` pauses, or that of its child. Return its id."""
    handle = await client.submit("order", queue=queue)
    if child_queue:
        child = {"type": "parcel", "data": None, "queue": child_queue}
        await _run(client, queue, {"name": "parcel#1", "task": child})
    step = {"name": "ship#1", "error": ERROR, "attempt": {"number": PAUSING_ATTEMPTS}}
    await _run(client, child_queue or queue, step)
    return handle.id


async def _run(client, queue, step):
    abilities = {"steps": True, "replay": NEWEST_REPLAY}
    worker = {"id": (await client.call("register", {"queues": [queue], **abilities}))["worker_id"]}
    (task,) = (await client.call("lease", {**worker, "wait": 30, **abilities}))["tasks"]
    lease = {"id": task["id"], "lease_token": task["lease_token"], "replay": NEWEST_REPLAY}
    page = await client.call("add_steps", lease | {"steps": [step]})
    await client.call("suspend", lease | {"until": [[step["name"]]], "cursor": page["next"]})
    await client.call("leave", worker)
