"""What the commands that retry say about children, repeated steps and new keys."""

from __future__ import annotations

from contextlib import aclosing, suppress
from typing import Any, NamedTuple

from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from quorate.node.commands.calls import cluster_name, confirm
from quorate.node.commands.output import as_json, table_lines
from quorate.protocol import types
from quorate.runtime.terminal import echo

_ASKED_MAX = 20  # The children that a question lists.
_CHILD_COLUMNS = ("id", "type", "tenant", "status", "action", "completed_steps", "step")
_SAMPLED_MAX = 100


async def warn_of_workflows(client: Client, filters: Any) -> None:
    """Say what a retry by *filters* does to workflows, if one is among the newest matches."""
    wanted = {name: e for name, e in filters.items() if name not in ("all", "children", "alone")}
    wants_children = bool(filters.keys() & {"children", "parent"})
    with suppress(RequestRefused):  # The token may lack the role `read`.
        async with aclosing(client.tasks(**{"status": "failed", **wanted})) as found:
            for _ in range(_SAMPLED_MAX):
                if (task := await anext(found, None)) is None:
                    return
                if task.get("step_counts") and bool(task.get("parent")) == wants_children:
                    echo(
                        "quorate: a step that has raised gets a new step key, unless it has timed"
                        " out or lost its connection. If one may have had its effect, retry its"
                        " task by id with --keep-keys",
                        "quorate: each retried task runs its cancelled and deleted children again."
                        " One that has compensated fails again, and needs --from."
                        f" To see all this for one task: quorate retry {task['id']} --dry-run",
                        err=True,
                    )
                    return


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
    keeps_keys: bool = False
    wants_json: bool = False

    async def announce(self, client: Client, task_id: str, *, asks: bool) -> None:
        """Speak up if the retry concerns other tasks, or repeats steps."""
        try:
            found = await client.retry_preview(task_id, from_step=self.from_step, anew=self.anew)
        except RequestRefused:  # The retry reports the reason, unless the node is only too old.
            return
        is_refused = found["needs_alone"] and not self.is_alone
        is_weighty = found["children"] or found["discarded_steps"] or found["undone"]
        if is_refused or not (is_weighty or self.from_step):
            return
        if not asks:
            echo(f"quorate: {task_id}: {found['summary']}", err=True)
            return
        for line in self._details(found, _ASKED_MAX):
            echo(line, err=True)
        confirm(f"Retry {task_id} ({found['summary']})?", cluster=await cluster_name(client))

    async def show(self, client: Client, task_ids: tuple[str, ...]) -> int:
        """Print the answer of a dry run."""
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
        for each, found in () if self.wants_json else previews.items():
            echo(f"{each} would be retried: {found['summary']}", *self._details(found, None))
        return 0

    def _details(self, found: types.RetryPreview, most: int | None) -> list[str]:
        lines = _child_lines(found, most)
        if found["new_keys"] and not self.keeps_keys:
            lines.append(f"these would run with a new step key: {', '.join(found['new_keys'])}")
            lines.append("if one has raised after its effect, that is repeated without --keep-keys")
        return lines


def _child_lines(found: types.RetryPreview, most: int | None) -> list[str]:
    rows = found["children"][:most]
    lines = table_lines(rows, _CHILD_COLUMNS, least_first=(), width=None) if rows else []
    more = len(found["children"]) - len(rows) + found["others"]
    return [*lines, f"and {more:,} more"] if more else lines
