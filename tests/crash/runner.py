"""Run a replica without a gateway, controlled by JSON lines on stdin and stdout. Logs go to stderr.

Disk, network and consensus are those of a real node. The runner also sets values for which a node
has no option: it takes snapshots after a few kilobytes, and keeps only a short log before them. It
exits with status 0 at the end of its input, and with status 1 where a node would fail.
"""

from __future__ import annotations

import asyncio
import base64
import dataclasses
import json
import logging
import os
import sys
import zlib
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from quorate.base import crash_points
from quorate.base.errors import ChangeRefused, NotCommitted, QuorateError
from quorate.cluster import codec
from quorate.cluster.replica import Replica
from quorate.cluster.results import Consistency
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.state_machine.archive.records import ArchiveSettings
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.logs import configure_logging
from quorate.runtime.child_process import hold_on_to_parent
from quorate.runtime.event_loop import run

logger = logging.getLogger(__name__)

LINE_BYTES_MAX = 64 * 1024 * 1024

Object = dict[str, Any]


async def serve(options: Object) -> int:
    replica = await Replica.start(settings_of(options))
    try:
        tell({"event": "started", "incarnation": replica._engine.incarnation})
        answering = asyncio.create_task(answer_all(replica))
        failing = asyncio.create_task(replica.wait_failed())
        await asyncio.wait((answering, failing), return_when=asyncio.FIRST_COMPLETED)
        if answering.done():
            answering.result()
        answering.cancel()
        if failing.done():
            logger.error("stopping after a fatal error: %s", failing.result())
            return 1
        failing.cancel()
        return 0
    finally:
        await replica.stop()


def settings_of(options: Object) -> ReplicaSettings:
    if options.pop("is_sync_forgotten", False):
        # A planted bug that the tests of power cuts must detect.
        os.fdatasync = os.fsync = lambda _descriptor: None  # type: ignore[assignment]
    secret = options.pop("secret", None)
    options["data"] = Path(options["data"])
    if "archive" in options:
        options["archive"] = ArchiveSettings(*options["archive"])
    return ReplicaSettings(**options, secret=secret.encode() if secret else None)


async def answer_all(replica: Replica) -> None:
    """Answer each input line as soon as possible, until the input ends."""
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader(limit=LINE_BYTES_MAX)
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    async with asyncio.TaskGroup() as group:
        while line := await reader.readline():
            group.create_task(answer(replica, json.loads(line)))


async def answer(replica: Replica, request: Object) -> None:
    number, name = request.pop("number"), request.pop("do")
    try:
        outcome = await ACTIONS[name](replica, **request)
    except NotCommitted as error:
        outcome = {"fate": "refused", "error": repr(error)}
    except QuorateError as error:
        outcome = {"fate": "unknown", "error": repr(error)}
    tell({"fate": "done"} | outcome | {"number": number})


async def propose(replica: Replica, *, command: str, timeout_seconds: float = 2.0) -> Object:
    [unpacked] = codec.unpack_commands([base64.b64decode(command)])
    committed = await replica.propose(unpacked, timeout_seconds=timeout_seconds)
    reply = [type(committed.reply).__name__, *committed.reply]
    return {"reply": reply, "index": committed.index, "term": committed.term}


async def tasks(replica: Replica, *, ids: list[str], timeout_seconds: float = 2.0) -> Object:
    """The status, the result and the checksum of the data of each task; None if it is unknown."""
    counted = await replica.read(GetCounts(), timeout_seconds=timeout_seconds)
    views = []
    for task_id in ids:
        # After the linearizable read, a stale one is new enough.
        view = await replica.read(GetTask(task_id), consistency=Consistency.STALE)
        task = view.value
        views.append(
            task and [task.status, (task.result or b"").decode(), zlib.crc32(task.payload)]
        )
    return {
        "tasks": views,
        "total": sum(count for _, count in counted.value.by_status),
        "completed_ever": counted.value.completed_ever,
        "index": counted.index,
    }


async def status(replica: Replica) -> Object:
    engine = replica._engine
    told = dataclasses.asdict(replica.status())
    told.pop("staleness_seconds")
    return told | {
        "members": [member.id for member in engine.configuration.members],
        "stage": engine.configuration.stage.name,
        "is_member": engine.is_member,
        "is_serving": engine.is_serving,
        "durable_index": engine.log.durable_index,
        "first_index": engine.log.first_index if len(engine.log) else 0,
    }


async def snapshot(replica: Replica) -> Object:
    await asyncio.shield(replica._snapshots.take())
    return {}


async def lead(replica: Replica, *, to: str | None) -> Object:
    try:
        await replica.change_leader(to)
    except ChangeRefused as error:
        return {"fate": "refused", "error": str(error)}
    return {}


ACTIONS: dict[str, Callable[..., Awaitable[Object]]] = {
    "propose": propose,
    "tasks": tasks,
    "status": status,
    "snapshot": snapshot,
    "lead": lead,
}


def tell(row: Object) -> None:
    sys.stdout.write(json.dumps(row, default=_kind) + "\n")
    sys.stdout.flush()


def _kind(body: object) -> str:
    return type(body).__name__


def main() -> int:
    hold_on_to_parent()
    crash_points.arm_from_environment(os.environ)
    options = json.loads(sys.argv[1])
    configure_logging(options["node_id"])
    try:
        return run(serve(options))
    except QuorateError as error:
        sys.stderr.write(f"quorate: {error}\n")
        return 1


if __name__ == "__main__":
    sys.exit(main())
