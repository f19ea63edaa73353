"""Says what the resume of a failed workflow would do with its children under new code.

The cluster's preview knows which children it would resume, and a dry run shows what the code asks
for in their place. This module only reads.
"""

from __future__ import annotations

from quorate.base.values.constants import LARGE_BYTES_MAX
from quorate.base.values.step_values import base_of
from quorate.cli.checking.findings import Finding
from quorate.cli.checking.local_run import LocalRun
from quorate.cli.checking.saved_tasks import SavedTask
from quorate.client.client import Client
from quorate.client.errors import RequestRefused, TaskUnknown
from quorate.worker.handler import Handler
from quorate.worker.kept_values import kept_with_size
from quorate.worker.session.actions import Object
from quorate.worker.steps.core.journal import Saved, is_handler_step
from quorate.worker.steps.kinds import Single
from quorate.worker.steps.versions import rules_of


async def judge_children(client: Client, saved: SavedTask, run: LocalRun) -> list[Finding]:
    """Judge the uncompleted children that the dry run has changed or has not reached."""
    changed = [
        step
        for step in saved.steps
        if step["task_id"] and step["status"] != "completed" and is_handler_step(step["name"])
        if not _is_recognized(step, run.made.get(step["name"]))
    ]
    if not (changed and rules_of(saved.task).resumes_children):
        return []
    left_out = await _not_resumed(client, saved.task["id"])
    resumed = [step for step in changed if step["task_id"] not in left_out]
    findings = [await _judge(client, step, run) for step in resumed]
    return list(dict.fromkeys(filter(None, findings)))


def _is_recognized(step: Object, made: Single | None) -> bool:
    """Whether the dry run has asked for the saved child *step* again, surely unchanged."""
    if made is None:
        return False
    # `call` consists of the handler or submission, and its arguments.
    if made.kind == "task" and made.call[0] is None:
        return True  # An adapter has reached the child, but lacks its code.
    return made.inputs is not None and made.inputs == Saved(step).inputs


async def _not_resumed(client: Client, task_id: str) -> set[str]:
    try:
        preview = await client.resume_preview(task_id)
    except RequestRefused:  # For example, only the resume of its parent can reach the task.
        return set()
    return {child["id"] for child in preview.get("children", ()) if child["action"] != "resume"}


async def _judge(client: Client, step: Object, run: LocalRun) -> Finding | None:
    try:
        child: Object = await client.call("task", {"id": step["task_id"]})
    except TaskUnknown:
        return None
    made = run.made.get(step["name"])
    name = base_of(step["name"])
    has_steps = bool((child["step_counts"] or {}).get("completed"))
    if made is None or made.kind != "task":
        if not (has_steps and child["type"] in _new_types(run)):
            return None
        return Finding(
            "repeats",
            f"a resume would not continue the child {name!r}, and a new child would repeat its"
            " completed steps: keep its inputs, and its name or an entry in renamed_steps",
        )
    if (change := await _change(client, child, made)) is None:
        return None
    if not child["started_at"]:  # A new task takes its id.
        return None
    text = f"a resume would stop at the child {name!r}, because its {change} changed"
    return Finding("stops", f"{text}: resume that child by its id")


def _new_types(run: LocalRun) -> set[str]:
    return {start.step.request["task"]["type"] for start in run.starts if start.step.kind == "task"}


async def _change(client: Client, child: Object, made: Single) -> str | None:
    """Say what has changed, as part of a message. It compares as `workflows/resuming.py` does."""
    work, args, kwargs = made.call
    if (work.name if isinstance(work, Handler) else work.type) != child["type"]:
        return "type has"
    try:
        submission = work.submission(*args, **kwargs) if isinstance(work, Handler) else work
        new_data, _ = kept_with_size(submission.body()["data"], LARGE_BYTES_MAX)
    except (TypeError, ValueError):
        return "data have"
    return None if new_data == await client.data(child["id"]) else "data have"
