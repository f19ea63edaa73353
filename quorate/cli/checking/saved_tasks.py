"""A task with all its data and steps, as a worker would get it. This module only reads."""

from __future__ import annotations

from collections import Counter
from typing import Any, NamedTuple

from quorate.base.errors import ConfigurationError
from quorate.base.values.step_values import (
    DEPENDENCY_PREFIX,
    FIRST_REPLAY,
    NEWEST_REPLAY,
    NOTE_PREFIX,
    SIGNAL_PREFIX,
    StepKind,
)
from quorate.client.client import Client
from quorate.protocol import types
from quorate.worker.session.actions import Object
from quorate.worker.steps.core.journal import is_handler_step

_LISTED_STEPS_MAX = 20  # In an error message.


class SavedTask(NamedTuple):
    """A task, and one *page* with all its steps and their whole results (None without steps)."""

    task: Object
    page: Object | None = None

    @property
    def steps(self) -> list[Object]:
        """The steps, in the order in which they were added."""
        return [] if self.page is None else list(self.page["steps"])

    @property
    def is_workflow(self) -> bool:
        """Whether its handler has used steps. Any other task may have signals and dependencies."""
        if self.page is None:
            return False
        # A task in an old export may lack `replay`.
        has_steps = any(is_handler_step(step["name"]) for step in self.page["steps"])
        return "replay" in self.task or has_steps or _waits_for_signal(self.task)

    def lease(self) -> dict[str, Any]:
        """What a worker would get for the next run."""
        task = self.task
        return {
            **task,
            "attempt": min(task["attempts"] + 1, task["max_attempts"]),
            "deliveries": task["deliveries"] + 1,
            "lease_token": task["lease_token"] or 0,
            "scheduled_for": task["run_at"] if task["schedule"] else None,
            "replay": task.get("replay", FIRST_REPLAY if self.is_workflow else NEWEST_REPLAY),
            "steps": self.page,
        }

    def without_last_failure_notes(self) -> SavedTask:
        """Drop the notes that a retry of a failed task discards, so that fixed code can go on."""
        if self.page is None or self.task["status"] != "failed":
            return self
        handler_steps = (step for step in self.steps if is_handler_step(step["name"]))
        last = max((step["added"] for step in handler_steps), default=0)
        notes = (step for step in self.steps if step["name"].startswith(NOTE_PREFIX))
        lost = {
            note["name"] for note in notes if note["added"] > last and note["status"] == "failed"
        }
        steps = [step for step in self.steps if step["name"] not in lost]
        return SavedTask(self.task, {**self.page, "steps": steps})

    def before(self, name: str) -> SavedTask:
        """The task without the step *name* and the later ones, but with all its signals.

        Raises:
            ConfigurationError: it has no such step.
        """
        by_name = {step["name"]: step for step in self.steps}
        start = by_name.get(name) or by_name.get(f"{name}#1")  # Without a number, the first.
        if self.page is None or start is None or not is_handler_step(start["name"]):
            known = ", ".join(list(filter(is_handler_step, by_name))[:_LISTED_STEPS_MAX]) or "none"
            raise ConfigurationError(f"the task has no step {name!r}; its steps are: {known}")
        steps = [
            step
            for step in self.steps
            if step["added"] < start["added"]
            or step["kind"] == StepKind.SIGNAL
            or step["name"].startswith(DEPENDENCY_PREFIX)
        ]
        # As after a retry from that step, the places before it count as passed.
        earlier = (step for step in steps if step["added"] < start["added"])
        seen = max((step["position"] or 0 for step in earlier), default=0)
        replay = self.lease()["replay"]
        task = {**self.task, "replay": replay, "status": "pending", "blocked_on": []}
        return SavedTask(task, {**self.page, "steps": steps, "seen": seen, "read": {}})


def may_be_workflow(task: Object) -> bool:
    """Whether the steps of *task* must be read to replay it."""
    # Each dependency is stored as a step, so only further steps indicate a workflow.
    count = sum((task.get("step_counts") or {}).values())
    return "replay" in task or count > len(task.get("depends_on") or ()) or _waits_for_signal(task)


async def read_task(client: Client, task_id: str) -> SavedTask:
    """Read a task of any size.

    Raises:
        TaskUnknown: it does not exist, or the token may not see it.
    """
    task = await client.task(task_id)
    has_steps = task.get("step_counts") or may_be_workflow(task)
    return await read_rest(client, task, await client.steps_page(task_id) if has_steps else None)


def is_large(task: Object, first: types.StepPage | None) -> bool:
    """Whether `read_rest` would fetch more than the task and the *first* page of its steps."""
    if first and (first["more"] or any("result_bytes" in step for step in first["steps"])):
        return True
    return "data_bytes" in task


async def read_rest(client: Client, task: Object, first: types.StepPage | None) -> SavedTask:
    """Add the large values, and the steps after the *first* page."""
    page = None if first is None else await _whole_page(client, task["id"], first)
    if page is not None and not _belong_together(task, page):
        # Keep the old checkpoint: a newer one may be from a restart that the steps do not show.
        progress = {"progress": task.get("progress")}
        task = {**await client.task(task["id"]), **progress}
        if not _belong_together(task, page):  # It is running, so what it waited for is past.
            task = {**task, "status": "processing", "blocked_on": []}
    whole = {key: value for key, value in task.items() if key != "data_bytes"}
    if page is not None and page["restarts"] and "progress" in page:
        whole["progress"] = page["progress"]  # It may have restarted since *task* was read.
    if "data_bytes" in task or "content_hidden" in task:
        whole["data"] = await client.data(task["id"])
    return SavedTask(whole, page)


async def _whole_page(client: Client, task_id: str, first: types.StepPage) -> Object:
    by_name: dict[str, dict[str, Any]] = {}
    page = first
    while True:
        if page["after"] is None:  # A retry or a restart may have discarded steps meanwhile.
            first, by_name = page, {}
        by_name.update((step["name"], dict(step)) for step in page["steps"])
        if not page["more"]:
            break
        page = await client.steps_page(task_id, cursor=page["next"])
    for name, step in by_name.items():
        if step.pop("result_bytes", None):
            step["result"] = await client.result(task_id, step=name)
    steps = sorted(by_name.values(), key=lambda step: step["added"])
    return {**first, **page, "steps": steps, "after": None, "discarded": first["discarded"]}


def _belong_together(task: Object, page: Object) -> bool:
    """Whether the task and its steps, which were read separately, show the same state."""
    counts = {name: count for name, count in (task["step_counts"] or {}).items() if count}
    is_same = counts == dict(Counter(step["status"] for step in page["steps"]))
    return is_same and task["status"] == page["status"]


def _waits_for_signal(task: Object) -> bool:
    return any(name.startswith(SIGNAL_PREFIX) for name in task.get("blocked_on") or ())
