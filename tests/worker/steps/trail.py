"""What the tests of steps share: a record of calls that works across processes, and shortcuts."""

from __future__ import annotations

from pathlib import Path

from quorate import BlockingClient


def note(trail: str, word: str) -> str:
    with Path(trail).open("a") as file:
        file.write(f"{word}\n")
    return word


def noted(trail):
    return Path(trail).read_text().split() if Path(trail).exists() else []


def statuses(handle):
    return {step["name"]: step["status"] for step in handle.steps()}


def settle(cluster):
    cluster.run_until_idle(raise_failures=False, timeout=30)


def begun_by_0_9_0(handler, replay=3):
    """Submit a task, and let it begin as a workflow of an older release, without any step."""
    handle, client = handler.submit(), BlockingClient()
    worker_id = client.register(steps=True, replay=replay)["worker_id"]
    (lease,) = client.lease(worker_id)
    run = {"id": lease["id"], "lease_token": lease["lease_token"], "replay": replay}
    client.call("suspend", run | {"until": [[]]})
    client.call("leave", {"id": worker_id})
    return handle


def started(cluster, handler, *others, **options):
    """Serve the handlers, submit the first, and wait until nothing more is due."""
    cluster.serve(handler, *others, **options)
    handle = handler.submit()
    settle(cluster)
    return handle


def begun_earlier(cluster, handler, *others, replay):
    """Like `started`, for a workflow with an older version of replays."""
    handle = begun_by_0_9_0(handler, replay)
    cluster.serve(handler, *others)
    settle(cluster)
    return handle
