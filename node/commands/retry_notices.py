"""The warnings and previews of the retry commands, about children, steps and new step keys."""

from __future__ import annotations

import shlex
from contextlib import aclosing, suppress
from typing import Any, NamedTuple

from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from quorate.node.commands.calls import cluster_name, confirm
from quorate.node.commands.filters import advised_resume
from quorate.node.commands.output import as_json, table_lines
from quorate.node.commands.step_keys import ask_to_keep_keys
from quorate.protocol import types
from quorate.runtime.terminal import echo

_PROMPT_ROWS_MAX = 20  # How many children a confirmation prompt lists.
_CHILD_COLUMNS = ("id", "type", "tenant", "status", "action", "completed_steps", "step")
_SAMPLED_MAX = 100  # How many matching tasks are searched for a workflow.
_NOT_FILTERS = ("all", "children", "alone", "keep_keys")


async def warn_of_workflows(client: Client, filters: Any) -> bool:
    """Say what a retry by *filters* does to workflows. Return False if it certainly has none."""
    if not await _may_match_workflows(client, filters):
        return False
    echo(
        "quorate: a retried workflow runs its cancelled and deleted children again. One that has"
        " compensated fails again. `quorate resume` leaves both out",
        err=True,
    )
    return True


async def _may_match_workflows(client: Client, filters: Any) -> bool:
    query = {name: value for name, value in filters.items() if name not in _NOT_FILTERS}
    wants_children = bool(filters.keys() & {"children", "parent"})
    with suppress(RequestRefused):  # The token may lack the role `read`.
        async with aclosing(client.tasks(**{"status": "failed", **query})) as tasks:
            for _ in range(_SAMPLED_MAX):
                if (task := await anext(tasks, None)) is None:
                    return False
                if task.get("step_counts") and bool(task.get("parent")) == wants_children:
                    break
    return True  # A workflow was found, or the search could not rule one out.


def report_retry(task: types.RetriedTask, *, has_chosen: bool) -> None:
    task_id = task["id"]
    if renewed := ", ".join(task.get("new_keys", ())):
        echo(f"quorate: {task_id} runs these with a new step key: {renewed}", err=True)
    if reused := ", ".join(task.get("reused_signals", ())):
        advice = "" if has_chosen else "; choose with --signals keep or --signals discard"
        echo(f"quorate: {task_id} reuses {reused}{advice}", err=True)
    if discarded := ", ".join(task.get("discarded_signals", ())):
        echo(f"quorate: {task_id} has discarded {discarded}", err=True)


class Previewer(NamedTuple):
    """Says what a retry by id with these options would do."""

    from_step: str | None = None
    anew: tuple[str, ...] = ()
    is_alone: bool = False
    keeps_keys: bool | None = None  # None if the user has not chosen.
    wants_json: bool = False

    async def announce(self, client: Client, task_id: str, *, asks: bool) -> bool:
        """Warn or ask if the retry affects other tasks, or repeats steps. Return `keep_keys`."""
        keeps_keys = bool(self.keeps_keys)
        try:
            preview = await self._fetch(client, task_id)
        except RequestRefused:  # The retry reports the reason.
            return keeps_keys
        if preview["needs_alone"] and not self.is_alone:  # The retry will be refused.
            return keeps_keys
        is_significant = preview["children"] or preview["discarded_steps"] or preview["undone"]
        if not (is_significant or self.from_step):
            return ask_to_keep_keys() if asks and self._has_choice(preview) else keeps_keys
        if not asks:
            echo(f"quorate: {task_id}: {preview['summary']}", err=True)
            return keeps_keys
        for line in self._details(preview, _PROMPT_ROWS_MAX):
            echo(line, err=True)
        confirm(f"Retry {task_id} ({preview['summary']})?", cluster=await cluster_name(client))
        return ask_to_keep_keys() if self._has_choice(preview) else keeps_keys

    async def show(self, client: Client, task_ids: tuple[str, ...]) -> int:
        """Print the previews for a dry run."""
        previews = {}
        for task_id in task_ids:
            try:
                preview = await self._fetch(client, task_id)
            except RequestRefused as error:
                echo(f"quorate: {error}", err=True)
                continue
            if preview["needs_alone"] and not self.is_alone:
                echo(f"quorate: {preview['needs_alone']}", err=True)
            else:
                previews[task_id] = preview
        if self.wants_json:
            echo(as_json({**await client.preview("retry", *task_ids), "retries": previews}))
            return 0
        for task_id, preview in previews.items():
            echo(f"{task_id} would be retried: {preview['summary']}", *self._details(preview, None))
            if self._has_choice(preview):
                echo(f"To keep the step keys: {self._command(task_id)}")
        return 0

    async def _fetch(self, client: Client, task_id: str) -> types.RetryPreview:
        return await client.retry_preview(task_id, from_step=self.from_step, anew=self.anew)

    def _details(self, preview: types.RetryPreview, most: int | None) -> list[str]:
        lines = _child_lines(preview, most)
        if preview["new_keys"] and not self.keeps_keys:
            names = ", ".join(preview["new_keys"])
            lines.append(f"unless the keys are kept, these run with a new step key: {names}")
        return lines

    def _has_choice(self, preview: types.RetryPreview) -> bool:
        """Whether the user can choose the keys. `new_keys` omits later children, so all count."""
        is_open = self.keeps_keys is None and self.from_step is None
        return is_open and bool(preview["new_keys"] or preview["children"])

    def _command(self, task_id: str) -> str:
        anew = [word for child in self.anew for word in ("--anew", child)]
        options = [*anew, *(["--alone"] if self.is_alone else [])]
        if options:
            return shlex.join(["quorate", "retry", task_id, *options, "--keep-keys"])
        return advised_resume(task_id)


def _child_lines(preview: types.RetryPreview, most: int | None) -> list[str]:
    rows = preview["children"][:most]
    lines = table_lines(rows, _CHILD_COLUMNS, drop_first=(), width=None) if rows else []
    more = len(preview["children"]) - len(rows) + preview["others"]
    return [*lines, f"and {more:,} more"] if more else lines
