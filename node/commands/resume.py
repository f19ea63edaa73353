"""`quorate resume`: continue failed workflows.

On a terminal it may ask for confirmation first. The action is the same as in a script.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any

import click

from quorate.client.client import Client
from quorate.node.commands.calls import (
    cluster_name,
    confirm,
    follow_operation,
    is_terminal,
    number_of_tasks,
    over_option,
    pace_arguments,
    wait_option,
    with_client,
    yes_option,
)
from quorate.node.commands.filters import advised_resume, as_arguments, filter_options
from quorate.node.commands.options import client_options
from quorate.node.commands.output import Row, as_json
from quorate.node.commands.task_actions import all_option, apply_to, dry_run_option, ids_argument
from quorate.protocol import types
from quorate.runtime.terminal import echo

_OPTIONS = ("from_step", "keep_keys", "signals", "group")
_IDS_PER_COMMAND = 100


@click.command(short_help="Continue failed workflows and their children.")
@ids_argument
@click.option(
    "--from",
    "from_step",
    metavar="STEP",
    help="For workflows that have compensated: the first step that was undone. It and all later "
    "steps run again with new step keys, and the signals that arrived after it are discarded.",
)
@click.option(
    "--keep-keys",
    is_flag=True,
    help="With --from, if no compensation has completed: go forward instead of compensating. The "
    "failed steps run again with their old step keys. Completed steps and signals stay.",
)
@click.option(
    "--signals",
    type=click.Choice(["keep", "discard"]),
    help="With --from: reuse the signals that arrived after that step, or wait for new ones. By "
    "default, they are discarded.",
)
@click.option(
    "--group",
    help="With --from and filters: only this group of workflows, which have failed and compensated "
    "in the same way.",
)
@over_option
@filter_options(has_status=False)
@all_option
@dry_run_option
@yes_option
@wait_option
@client_options
def resume(*, task_ids: tuple[str, ...], url: str, patience: float, **options: Any) -> int:
    """Continue the failed workflows with the given IDs, or all that match the filters.

    Failed steps and children run again with their old step keys. No completed step runs again. A
    child that somebody has cancelled stays cancelled, unless you give its ID.

    A workflow that has compensated is left out: it must start over, with --from. Of a schedule that
    allows no overlap, filters take only the oldest failed run.
    """
    if bool(task_ids) == bool(options["filters"] or options["all"]):
        raise click.UsageError("give either IDs, or filters or --all")
    if options["group"] is not None and (task_ids or options["from_step"] is None):
        raise click.UsageError("--group requires --from, and filters or --all")
    if options["signals"] == "discard" and (options["keep_keys"] or options["from_step"] is None):
        raise click.UsageError("--signals discard requires --from, without --keep-keys")
    request = _Resume(pace_arguments(options.pop("over"), task_ids), **options)
    work = partial(request.by_ids, task_ids) if task_ids else request.by_filters
    return with_client(url, patience, work)


class _Resume:
    """One invocation of `quorate resume`: shows a preview, asks if needed, and resumes."""

    def __init__(self, pace: dict[str, Any], *, filters: Any, **options: Any) -> None:
        self._filters: Any = filters | ({"all": True} if options["all"] else {})
        self._selection = as_arguments(filters) + (["--all"] if options["all"] else [])
        self._options: Any = {
            key: options[key] for key in _OPTIONS if options[key] not in (None, False)
        }
        self._task_ids: tuple[str, ...] = ()  # Set by `by_ids`. They are not listed as dependants.
        self._pace = pace
        self._is_dry = options["dry_run"]
        self._wants_json = options["wants_json"]
        self._asks = not options["yes"] and is_terminal()
        self._waits = options["waits"]

    async def by_ids(self, task_ids: tuple[str, ...], client: Client) -> int:
        """Resume the tasks one by one, so that one refusal does not stop the others."""
        self._task_ids = task_ids
        action = partial(self._resume_one, client)
        return await apply_to(task_ids, action, wants_json=self._wants_json, is_quiet=self._is_dry)

    async def by_filters(self, client: Client) -> int:
        """Resume the tasks that match."""
        preview = await client.resume_preview(**self._filters, **self._options)
        # `--from` fits only one group of workflows, so several groups are refused.
        is_mixed = "from_step" in self._options and len(preview["groups"]) > 1
        if is_mixed and not self._is_dry:
            summary = "nothing was resumed, because the causes or the compensations differ"
            preview["summary"] = summary
        self._show(preview, self._selection, is_refused=is_mixed)
        if self._is_dry or is_mixed:
            return 0 if self._is_dry else 1  # Mixed groups are an error.
        if preview["matching"]:
            await self._confirm(client, "Resume them?")
        elif self._asks:
            return 0  # The operation would search again, and resume new failures unconfirmed.
        # Naming the group limits the operation to the tasks that the user has seen.
        has_group = "from_step" in self._options and preview["matching"]
        seen = {"group": preview["groups"][0]["group"]} if has_group else {}
        operation_id = await client.resume_tasks(
            **self._filters | self._options | seen | self._pace
        )
        return await follow_operation(
            client, operation_id, "resumed", waits=self._waits, wants_json=self._wants_json
        )

    async def _resume_one(self, client: Client, task_id: str) -> Row:
        preview = await client.resume_preview(task_id, **self._options)
        self._show(preview, [task_id])
        if self._is_dry:
            return preview
        if preview["warning"]:
            await self._confirm(client, f"Resume {task_id}?")
        return await client.resume(task_id, **self._options)

    async def _confirm(self, client: Client, question: str) -> None:
        if self._asks:
            confirm(question, cluster=await cluster_name(client))

    def _show(
        self, preview: types.ResumePreview, selection: list[str], *, is_refused: bool = False
    ) -> None:
        """Print the preview. *selection* has the arguments that select the same tasks again."""
        if self._is_dry and self._wants_json:
            echo(as_json(preview))
            return
        lines = [preview["summary"]]
        for group in preview["groups"]:
            lines += ["", *_group_lines(group)]
            lines += self._commands(selection, group, is_refused=is_refused)
        if preview["other_groups"]:
            lines += ["", f"{preview['other_groups']:,} more groups are not shown: add a filter."]
        if preview["compensated"] or (is_refused and "keep_keys" not in self._options):
            lines += ["", "For STEP, name the first step that the compensations have undone."]
        if preview["reason"]:
            lines += ["", f"Left out, for example: {preview['reason']}"]
        for text in filter(None, (preview["warning"], preview["signals_advice"])):
            lines += ["", text]
        for runs in preview["waiting_runs"]:
            lines += ["", *_waiting_run_lines(runs)]
        dependants = [id_ for id_ in preview["dependants"] if id_ not in self._task_ids]
        if dependants:
            lines += ["", *_dependant_lines(dependants)]
        echo(*lines, err=not self._is_dry)

    def _commands(
        self, selection: list[str], group: types.ResumeGroup, *, is_refused: bool
    ) -> Iterator[str]:
        """Yield other commands that repair *group*. Only the user knows which step was undone."""
        words = [*selection]
        if self._selection:  # The tasks were chosen by filters, not by ids.
            words += ["--group", group["group"] or ""]
        if self._pace:
            words.append(f"--over={self._pace['over']:g}s")
        # To *go forward* is to resume with `--from` and `--keep-keys`, instead of starting over.
        is_forward = "keep_keys" in self._options and "from_step" in self._options
        step = self._options["from_step"] if is_forward else group["forward_from"]
        if step and (is_refused or not is_forward):
            command = advised_resume(*words, "--from", step, "--keep-keys")
            yield f"  To go forward instead, if nothing was undone: {command}"
        if (is_refused and not is_forward) or not group["resumed"]:
            if self._options.get("signals") == "keep":
                words += ["--signals", "keep"]
            command = advised_resume(*words, "--from", "STEP")
            yield f"  To start over, if the work is still wanted: {command}"


def _waiting_run_lines(runs: types.WaitingRuns) -> Iterator[str]:
    more = ", …" if runs["count"] > len(runs["tasks"]) else ""
    yield f"The schedule {runs['schedule']} allows no overlap, so these failed runs are left out:"
    yield f"  {', '.join(runs['tasks'])}{more}"
    yield "Repeat this command each time that its run has ended. A resume by id starts one at once."


def _dependant_lines(ids: list[str]) -> Iterator[str]:
    yield f"These failures have cancelled {number_of_tasks(len(ids))} with `depends_on`."
    yield "After this resume has finished, bring them back:"
    for start in range(0, len(ids), _IDS_PER_COMMAND):
        yield f"  {advised_resume(*ids[start : start + _IDS_PER_COMMAND])}"


def _group_lines(group: types.ResumeGroup) -> Iterator[str]:
    count, example = group["count"], group["example"]
    which = example if count == 1 else f"{count:,} tasks, such as {example}"
    yield f"{group['type']}: {which}" + ("" if group["resumed"] else " (left out)")
    begun = [f"{name} (unfinished)" for name in group["unfinished_compensations"]]
    optional_rows = {
        "discarded signals": group["discarded_signals"],
        "reused signals": group["reused_signals"],
        "of the tasks": group["signalled"] if count > 1 else [],
    }
    rows = {"cause": group["causes"]} if group["causes"] else {}
    if group["resumed"]:
        rows["run again"] = group["again"]
    rows["stay" if group["resumed"] else "steps"] = group["stay"]
    rows["compensations"] = [*group["compensations"], *begun]
    rows |= {title: names for title, names in optional_rows.items() if names}
    width = max(map(len, rows)) + 1
    for title, names in rows.items():
        yield f"  {f'{title}:':<{width}}  {', '.join(names) or 'none'}"
