"""What one retry would do with the children of a workflow, and which steps it would repeat.

The dashboard and the command line show the `summary`, so that both use the same words.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from typing import TypeVar

from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.operations.commands import ActOnTasks, RetryDead
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.steps import ERASED, ERASURE_AT_STAKE
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.searches.reach import CountReach
from quorate.cluster.state_machine.searches.retry_preview import Child, PreviewRetry, RetryPreview
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.tasks.step_retries import format_names
from quorate.gateway.access.permits import renewed_caller
from quorate.gateway.resources.previews import COUNT_SECONDS, format_count
from quorate.gateway.resources.search_steps import end_of_search, next_step
from quorate.gateway.schema import queries
from quorate.gateway.schema.problems import FieldError, Problem, invalid
from quorate.gateway.schema.queries import Reading
from quorate.gateway.server.service import Service
from quorate.protocol import types

Bulk = TypeVar("Bulk", ActOnTasks, RetryDead)

LISTED_MAX = 1_000

_ACTIONS = {
    "resume": ("is resumed", "are resumed"),
    "anew": ("starts anew", "start anew"),
    "stop": ("stops the retry", "stop the retry"),
    "stay": ("stays as it is", "stay as they are"),
}
OF_BACKUP = (
    "all that was done after the backup runs again; if a task was retried after the backup, its"
    " next retry may get the same step keys, even from a step, so work that was undone since may"
    " stay undone"
)


async def read(
    service: Service, retry: Retry, reading: Reading = queries.FRESH
) -> RetryPreview | None:
    """Read the preview for the current caller. If time runs out, it is partial and has a `next`.

    A token for only some queues gets a complete preview, which decides whether it may retry.
    """
    caller, until = renewed_caller(), service.now() + COUNT_SECONDS
    query = PreviewRetry(replace(retry, visible=None if caller is None else caller.queues))
    result = await service.read(query, reading)
    first = result.value
    if first is None:
        return None
    children: list[Child] = []
    discarded, place = first.discarded, first.next
    end = end_of_search()
    must_be_complete = bool(query.retry.visible)
    while place is not None and (must_be_complete or service.now() < until):
        query = replace(query, place=place)
        result = await next_step(service, query, result.index, end)
        if result.value is None:  # The token has lost the queue.
            return None
        children += result.value.children
        discarded += result.value.discarded
        place = result.value.next
    return first._replace(children=tuple(children), discarded=discarded, next=place)


def check(retry: Retry, preview: RetryPreview) -> None:
    """Refuse a retry that reaches a child in a hidden queue, or would recreate an erased child."""
    anew = frozenset(retry.anew)
    for child in preview.children:
        if child.status == "hidden" and (child.action != "stay" or child.id in anew):
            what = f"the retry of {retry.task_id} would reach the child of the step {child.step!r}"
            raise Problem("forbidden", f"{what}, which is in a queue that the token may not use")
        if child.id in anew and child.stake >= ERASURE_AT_STAKE:
            what = "was erased" if child.stake == ERASED else "has a descendant that was erased"
            raise invalid([FieldError("anew", f"{child.id} {what}, so it cannot start anew")])


async def restrict(service: Service, command: Bulk) -> Bulk:
    """Restrict a bulk retry to the queues of the caller's token.

    Raises:
        Problem: 403 if it would reach a hidden child at which the state machine does not stop.
    """
    caller = renewed_caller()
    if caller is None or not caller.is_limited:
        return command
    if isinstance(command, RetryDead):
        query = CountReach(OperationKind.RETRY, TaskFilter(FAILED, command.queue, command.type))
    else:
        query = CountReach(command.action, command.filter, may_be_alone=command.may_be_alone)
    query, until = replace(query, visible=caller.queues), end_of_search()
    first = result = await service.read(query, queries.FRESH)
    checked = set[str]()
    while True:
        # The state machine may not stop these retries at a hidden child, so check them here.
        for task_id in result.value.unguarded:
            if task_id in checked:
                continue
            checked.add(task_id)
            retry = Retry(task_id)
            if preview := await read(service, retry, queries.STALE):
                check(retry, preview)
        if result.value.next is None:
            break
        query = replace(query, place=result.value.next)
        result = await next_step(service, query, result.index, until)
    return replace(command, visible=caller.queues, ended_by=first.value.arrival)


def serialize(retry: Retry, preview: RetryPreview, new_keys: list[str]) -> types.RetryPreview:
    """Build the response. Unusual children come before the failed ones that are simply resumed."""
    children = [c for c in preview.children if not c.is_completed or c.status == "erased"]
    children.sort(key=lambda child: (child.status, child.action) == ("failed", "resume"))
    return {
        "summary": _summary(retry, preview, children),
        "children": [_serialize_child(child) for child in children[:LISTED_MAX]],
        "others": len(children[LISTED_MAX:]),
        "discarded_steps": preview.discarded,
        "new_keys": new_keys,
        "undone": preview.undone,
        "ancestors": list(preview.ancestors),
        "needs_alone": preview.alone,
        "complete": preview.next is None,
    }


def _serialize_child(child: Child) -> types.PreviewedChild:
    return {
        "id": child.id,
        "step": child.step,
        "type": child.type,
        "tenant": child.tenant,
        "status": str(child.status),
        "action": child.action,
        "completed_steps": child.completed_steps,
        "error": child.error,
    }


def describe_children(children: list[Child]) -> list[str]:
    """Describe what the retry does with these uncompleted children."""
    parts = []
    counts = Counter((child.status, child.action) for child in children)
    for (status, action), count in counts.items():
        word = "missing" if status == "gone" else status
        one, many = _ACTIONS[action]
        parts.append(format_count(count, f"{word} child {one}", f"{word} children {many}"))
    resumed = [child for child in children if child.action == "resume" and not child.is_revived]
    if count := sum(child.has_compensated for child in resumed):
        subject = format_count(count, "child has", "children have")
        parts.append(
            f"{subject} compensated, and may stop the retry:"
            " if a child's work is still wanted, resume it from the first step that was undone"
        )
    if any((child.status, child.action) == ("completed", "stay") for child in children):
        parts.append("if a child has completed alone, its parent still gets its failure")
    return parts


def _summary(retry: Retry, preview: RetryPreview, children: list[Child]) -> str:
    parts = describe_children(children)
    if n := len(preview.ancestors):
        parts.append(format_count(n, "failed ancestor goes on too", "failed ancestors go on too"))
    if preview.undone is not None:
        or_cancel = ", or from 'cancel' if that is earlier" if preview.was_cancelled else ""
        parts.append(
            f"it has compensated with {preview.undone!r}, and does not go back: to start over,"
            f" resume from the first step that was undone{or_cancel}"
        )
    if preview.kept_before_compensation is not None:
        kept, undoing = preview.kept_before_compensation
        parts.append(
            f"the steps up to {kept!r} do not run again: if one of them was undone by"
            f" {format_names(undoing)}, start from that step instead"
        )
    if preview.alone is not None:
        parts.append("its parent does not learn the outcome")
    if n := preview.discarded:
        parts.append(format_count(n, "completed step runs again", "completed steps run again"))
    if preview.is_from_backup:
        parts.append(OF_BACKUP)
    elif any(child.is_withdrawn and child.action != "stay" for child in children):
        parts.append("to leave the cancelled ones as they are, resume instead")
    if any(child.type is None and child.action == "anew" for child in preview.children):
        parts.append("what the children that are gone have done is repeated")
    elif not (preview.discarded or preview.is_from_backup) and preview.next is None:
        parts.append("no completed step runs again")
    if retry.from_step is not None or any(c.action == "anew" and c.stake for c in children):
        parts.append(
            "what starts over gets new step keys, even a function that has failed after its effect"
        )
    return "; ".join(parts if preview.next is None else [*parts, "not all children were examined"])
