"""Handler for `/tasks/{id}/path`: the nodes that handled a submission, and its commit latency.

The replicated log says which node received a submission. The leader that appended a submission
remembers for a while how long a majority took to store it.
"""

from __future__ import annotations

from quorate.cluster.errors import EntriesGone
from quorate.cluster.state_machine.tasks.queries import GetTimeline
from quorate.gateway.schema import queries
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.queries import STALE
from quorate.gateway.server.calls import Call, Reply
from quorate.gateway.server.service import Service
from quorate.gateway.wire.offload import aside


async def get_path(call: Call) -> Reply:
    """`GET /tasks/{id}/path`: which node received the submission, and which leader logged it."""
    queries.nothing(call.query)
    task_id = call.path_id("task_unknown")
    timeline = (await call.service.read(GetTimeline(task_id), STALE)).value
    if timeline is None:
        raise Problem("task_unknown", f"there is no task {task_id}")
    submission = timeline.entries[0]
    received_by = await _received_by(call.service, task_id, submission.index)
    appended_by, seconds = await _committed(call.service, submission.index, submission.term)
    path = {
        "index": submission.index,
        "term": submission.term,
        "received_by": received_by,
        "appended_by": appended_by,
        "commit_seconds": seconds,
    }
    return Reply(path)


async def _received_by(service: Service, task_id: str, index: int) -> str | None:
    """The node that got the request; None if this node no longer has the log entry."""
    try:
        entries = await aside(service.replica.entries(index, limit=1).views)
    except EntriesGone:
        return None
    for command in (command for entry in entries for command in entry.commands):
        if any(task["id"] == task_id for task in command.get("tasks", ())):
            origin: str = command["origin"]
            return origin.partition("/")[0]
    return None


async def _committed(service: Service, index: int, term: int) -> tuple[str | None, float | None]:
    """The leader that appended the entry, and how long a majority took to store it."""
    replica = service.replica
    seconds = replica.commit_seconds(index)
    if seconds is not None:
        return replica.node_id, round(seconds, 5)
    committed = await service.member_views.committed(index)
    if committed is not None:
        return committed
    status = replica.status()
    return (status.leader if status.term == term else None), None
