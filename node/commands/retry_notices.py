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

_ASKED_MAX = 20  # How many children a confirmation prompt lists.
_CHILD_COLUMNS = ("id", "type", "tenant", "status", "action", "completed_steps", "step")
_SAMPLED_MAX = 100  # How many matching tasks are searched for a workflow.
_NO_FILTERS = ("all", "children", "alone", "keep_keys")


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
    wanted = {name: value for name, value in filters.items() if name not in _NO_FILTERS}
    wants_children = bool(filters.keys() & {"children", "parent"})
    with suppress(RequestRefused):  # The token may lack the role `read`.
        async with aclosing(client.tasks(**{"status": "failed", **wanted})) as found:
            for _ in range(_SAMPLED_MAX):
                if (task := await anext(found, None)) is None:
                    return False
                if task.get("step_counts") and bool(task.get("parent")) == wants_children:
                    break
    return True


def tell_of_retry(task: types.RetriedTask, *, has_chosen: bool) -> None:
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
            found = await client.retry_preview(task_id, from_step=self.from_step, anew=self.anew)
        except RequestRefused:  # The retry reports the reason, unless the node is only too old.
            return keeps_keys
        if found["needs_alone"] and not self.is_alone:  # The retry will be refused.
            return keeps_keys
        is_weighty = found["children"] or found["discarded_steps"] or found["undone"]
        if not (is_weighty or self.from_step):
            return ask_to_keep_keys() if asks and self._has_choice(found) else keeps_keys
        if not asks:
            echo(f"quorate: {task_id}: {found['summary']}", err=True)
            return keeps_keys
        for line in self._details(found, _ASKED_MAX):
            echo(line, err=True)
        confirm(f"Retry {task_id} ({found['summary']})?", cluster=await cluster_name(client))
        return ask_to_keep_keys() if self._has_choice(found) else keeps_keys

    async def show(self, client: Client, task_ids: tuple[str, ...]) -> int:
        """Print the previews for a dry run."""
        previews = {}
        for each in task_ids:
            try:
                found = await client.retry_preview(each, from_step=self.from_step, anew=self.anew)
            except RequestRefused as error:
                echo(f"quorate: {error}", err=True)
                continue
            if found["needs_alone"] and not self.is_alone:
                echo(f"quorate: {found['needs_alone']}", err=True)
            else:
                previews[each] = found
        if self.wants_json:
            echo(as_json({**await client.preview("retry", *task_ids), "retries": previews}))
            return 0
        for each, found in previews.items():
            echo(f"{each} would be retried: {found['summary']}", *self._details(found, None))
            if self._has_choice(found):
                echo(f"To keep the step keys: {self._command(each)}")
        return 0

    def _details(self, found: types.RetryPreview, most: int | None) -> list[str]:
        lines = _child_lines(found, most)
        if found["new_keys"] and not self.keeps_keys:
            names = ", ".join(found["new_keys"])
            lines.append(f"unless the keys are kept, these run with a new step key: {names}")
        return lines

    def _has_choice(self, found: types.RetryPreview) -> bool:
        """Whether the user can choose the keys. `new_keys` omits later children, so all count."""
        is_open = self.keeps_keys is None and self.from_step is None
        return is_open and bool(found["new_keys"] or found["children"])

    def _command(self, task_id: str) -> str:
        anew = [word for each in self.anew for word in ("--anew", each)]
        rare = [*anew, *(["--alone"] if self.is_alone else [])]
        if rare:
            return shlex.join(["quorate", "retry", task_id, *rare, "--keep-keys"])
        return advised_resume(task_id)


def _child_lines(found: types.RetryPreview, most: int | None) -> list[str]:
    rows = found["children"][:most]
    lines = table_lines(rows, _CHILD_COLUMNS, least_first=(), width=None) if rows else []
    more = len(found["children"]) - len(rows) + found["others"]
    return [*lines, f"and {more:,} more"] if more else lines
