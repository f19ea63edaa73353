"""Words for the field `paused` of a task."""

from __future__ import annotations

import shlex

from quorate.protocol import types


def describe_pause(task: types.Task) -> str | None:
    """The step that *task* is paused at, its error and the command that tries it again, or None."""
    pause = task.get("paused")
    if pause is None:
        return None
    whose = "" if pause["workflow_id"] == task["id"] else f" of task {pause['workflow_id']}"
    error = pause["error"].partition("\n")[0]
    return (
        f"the step {pause['step']!r}{whose} has paused after the error {error!r}. When you have"
        f" fixed the cause: quorate resume {task['id']}"
    )


def pause_advice(task: types.Task) -> list[str]:
    """Like `describe_pause`, with further lines for the other ways to end the pause."""
    if (text := describe_pause(task)) is None:
        return []
    command, step = f"quorate resume {task['paused']['workflow_id']}", task["paused"]["step"]
    return [
        text,
        f"if the step has had its effect: {command} --result {shlex.quote(step)} JSON",
        f"to give its failure to the handler: {command} --fail {shlex.quote(step)}",
    ]
