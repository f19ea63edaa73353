"""Previews of a cancel or a deletion: counts its *reach*, the affected tasks and descendants.

The dashboard and the command line show the `summary`, so that both use the same words.
"""

from __future__ import annotations

from collections import Counter
from contextlib import nullcontext, suppress
from dataclasses import replace

from quorate.base.errors import QuorateError
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.reach import CountReach, Figure
from quorate.cluster.state_machine.tasks.commands import DeleteTask, RemoveDead
from quorate.gateway.access.permits import acting_as, caller_queues, renewed_caller
from quorate.gateway.access.roles import OPERATE, READ, SUBMIT
from quorate.gateway.resources.search_steps import end_of_search, next_step
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import OWN_QUEUES, Resource
from quorate.gateway.schema import queries
from quorate.gateway.schema.outcomes import write_headers
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Check
from quorate.protocol.validation.fields import Field, FieldValues
from quorate.runtime.wording import format_count

resource = Resource("/tasks")

COUNT_SECONDS = 3.0  # After this time, the descendants that were counted so far are reported.
IDS_MAX = 100
SPARED_MAX = 5

_KINDS = (OperationKind.CANCEL, OperationKind.DELETE)
# What happens to children in queues that the caller cannot see, in the singular and the plural.
_STAY_HIDDEN = ("stays in another queue", "stay in other queues")
_CANCELLED_HIDDEN = ("in another queue is cancelled too", "in other queues are cancelled too")
_HALF_UNDONE = "an unfinished compensation, which a resume finishes and a deletion gives up"
_check_ids = field_types.list_of(field_types.uuid, items_min=1, items_max=IDS_MAX)
_UUID = "[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}"

ACTION = Field(
    "action",
    field_types.one_of({kind.value: kind for kind in _KINDS}),
    "The action.",
    is_required=True,
)
IDS = Field(
    "ids",
    Check(
        lambda value: _check_ids(field_types.string(value).split(",")),
        {"type": "string", "pattern": f"^{_UUID}(,{_UUID}){{0,{IDS_MAX - 1}}}$"},
    ),
    f"Up to {IDS_MAX} ids of tasks, separated by commas. Unknown ones are left out.",
    is_required=True,
)


@resource.get(
    "/preview", roles=READ + OPERATE, scope=OWN_QUEUES, query=queries.fields_query(ACTION, IDS)
)
async def get_preview(call: Call, query: FieldValues) -> Reply[types.Matching]:
    """Count what an action on the tasks with these ids would reach."""
    caller, count = renewed_caller(), CountReach(query[ACTION], ids=query[IDS])
    roles = OPERATE + SUBMIT if count.action is OperationKind.CANCEL else OPERATE
    # A token without a role for the action gets the counts for the queues that it may read.
    with nullcontext() if caller is None or caller.roles.isdisjoint(roles) else acting_as(roles):
        return Reply(await preview(call.service, count))


def deletable_queues() -> tuple[str, ...]:
    """The patterns of the queues in which the caller may delete descendants."""
    queues = caller_queues()
    return ("*",) if queues is None else queues


async def delete_tree(call: Call, command: DeleteTask | RemoveDead) -> Reply[types.Deleted]:
    """Delete a task with its descendants, and say how many those are."""
    response: types.Deleted = {"success": True}
    with suppress(Problem, QuorateError):  # A damaged or busy archive must not prevent it.
        query = CountReach(OperationKind.DELETE, ids=(command.task_id,))
        if reach := (await preview(call.service, query)).get("reach"):
            response["reach"] = reach
    committed = await call.service.propose(replace(command, descendants_in=deletable_queues()))
    return Reply(response, headers=write_headers(committed))


async def preview(service: Service, query: CountReach, matching: int = 0) -> types.Matching:
    """The response to a dry run. *matching* is what `CountTasks` has counted for the filter."""
    until = service.now() + COUNT_SECONDS
    seen: set[int] = set()
    result = await service.read(query, queries.FRESH)
    figures, spared = result.value.figures, dict.fromkeys(result.value.spared)
    while result.value.next is not None and service.now() < until:
        seen.update(result.value.counted)
        query = replace(query, place=result.value.next, counted=seen)
        result = await next_step(service, query, result.index, end_of_search())
        figures.update(result.value.figures)
        spared |= dict.fromkeys(result.value.spared)
    # Add the tasks named by id, and subtract the matches that are descendants or are skipped. The
    # two counts may have seen different states, so there are at least as many tasks as workflows.
    tasks = max(matching + figures["named"] - figures["not_own"], figures["workflows"])
    is_complete = result.value.next is None
    deleted_children = figures["children"] if query.action is OperationKind.DELETE else 0
    response: types.Matching = {"matching": tasks + deleted_children}
    others = (
        figures["skipped"] + figures["of_hidden"] + figures["uncancelled"] + figures["half_undone"]
    )
    # For plain tasks, `matching` says it all.
    if figures["workflows"] or others or spared or not is_complete:
        summary = _summary(tasks, figures, query.action)
        response["reach"] = {
            "summary": summary if is_complete else f"{summary}; not all children were counted",
            "tasks": tasks,
            "workflows": figures["workflows"],
            "children": figures["children"],
            "compensating": figures["compensating"],
            "unfinished": figures["unfinished"],
            "hidden": figures["hidden"],
            "skipped": figures["skipped"],
            "complete": is_complete,
        }
    if spared:
        names = list(spared)
        response["reach"]["spared"] = names[:SPARED_MAX]
        response["reach"]["summary"] += f"; {_format_spared(names)}, unless you cancel by force"
    return response


async def spared_by_cancel(service: Service, task_id: str) -> list[str]:
    """The compensations of a task and of its descendants that keep running after a cancel."""
    with suppress(Problem, QuorateError):  # The cancel has succeeded all the same.
        response = await preview(service, CountReach(OperationKind.CANCEL, ids=(task_id,)))
        return response["reach"].get("spared", []) if "reach" in response else []
    return []


def _format_spared(names: list[str]) -> str:
    listed = ", ".join(map(repr, names[:SPARED_MAX]))
    if len(names) > SPARED_MAX:
        listed += " and others"
    if len(names) > 1:
        return f"the compensations {listed} go on"
    return f"the compensation {listed} goes on"


def _summary(tasks: int, figures: Counter[Figure], action: OperationKind) -> str:
    workflows, children = figures["workflows"], figures["children"]
    subject = format_count(tasks, "task")
    if children:
        their = "its" if workflows == 1 else "their"
        of_children = f"{their} {format_count(children, 'child', 'children')}"
        others = format_count(tasks - workflows, "other task")
        subject = format_count(workflows, "workflow")
        subject += f", {of_children} and {others}" if tasks > workflows else f" and {of_children}"
    is_deletion = action is OperationKind.DELETE
    one, many = _STAY_HIDDEN if is_deletion else _CANCELLED_HIDDEN
    effect = "whose resume may repeat deleted work" if is_deletion else "which may fail"
    other = f"a workflow in another queue, {effect}"
    cancelled = "cancelled first, and may then compensate"
    parts = (
        (figures["compensating"], "is compensating", "are compensating"),
        (figures["unfinished"] if is_deletion else 0, f"is {cancelled}", f"are {cancelled}"),
        (
            figures["uncancelled"],
            "unfinished workflow is skipped: cancel it first",
            "unfinished workflows are skipped: cancel them first",
        ),
        (figures["half_undone"], f"has {_HALF_UNDONE}", f"have {_HALF_UNDONE}"),
        (figures["hidden"], f"more child {one}", f"more children {many}"),
        (figures["of_hidden"], f"is the child of {other}", f"are children of {other}"),
        (figures["skipped"], "matching child is skipped", "matching children are skipped"),
    )
    clauses = [format_count(count, *words) for count, *words in parts if count]
    return "; ".join([subject, *clauses])
