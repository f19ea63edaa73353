"""`quorate resume`: continue failed tasks. `retry` and `dlq retry` are its other names.

On a terminal it may ask for confirmation first. The action is the same as in a script.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any

import click

from quorate.cli.commands import settling
from quorate.cli.commands.calls import (
    cluster_name,
    confirm,
    follow_operation,
    is_terminal,
    over_option,
    pace_arguments,
    wait_option,
    with_client,
    yes_option,
)
from quorate.cli.commands.filters import advised_resume, as_arguments, filter_options
from quorate.cli.commands.options import client_options
from quorate.cli.commands.output import Row, as_json, table_lines
from quorate.cli.commands.task_actions import (
    all_option,
    apply_to,
    dry_run_option,
    ids_argument,
)
from quorate.client.client import Client
from quorate.protocol import types
from quorate.runtime.terminal import echo

_FLAGS = ("children", "overtaken", "alone", "from_start")
_OPTIONS = ("from_step", "signals", "group", *_FLAGS, "results", "past", "accept", "fail")
_OTHER_VERBS = {"retrying": "run-now", "completed": "copy"}
_CHILD_COLUMNS = ("id", "type", "status", "action", "step")
_CHILDREN_MAX = 20
_CUT_OFF = (
    "Check whether each task that was cut off has had its effect, and resume it by its ID if not."
    " To list them: quorate tasks --status failed --text 'cut off after its start'"
)
_WHICH_PAST = (
    "Give --past once for each compensation that you have checked. If one has undone a payment, the"
    " work is done unpaid."
)
_WHICH_STEP = (
    "For STEP, name the first step that the compensations have undone, or an earlier one that made"
    " any undone step's key. A key from your own data never changes, so for that, submit a task"
    " with another key."
)


@click.command(short_help="Continue failed or paused tasks and workflows.")
@ids_argument
@click.option(
    "--from",
    "from_step",
    metavar="STEP",
    help="Go forward from this step: drop the failures, the unfinished compensations and a cancel. "
    "Completed steps and signals stay. It is refused once a compensation has completed, unless "
    "--past names that.",
)
@settling.options
@click.option(
    "--keep-keys/--new-keys",
    default=True,
    help="With --from and --new-keys: go back instead. That step and all later ones run again with "
    "new step keys, so they repeat each effect that was not undone. By default, all keys are kept.",
)
@click.option(
    "--signals",
    type=click.Choice(["keep", "discard"]),
    help="With --new-keys: reuse the signals that arrived after that step, or wait for new ones. "
    "By default, they are discarded.",
)
@click.option(
    "--alone",
    is_flag=True,
    help="Run a child even if its parent cannot wait for it again, and so never learns of it.",
)
@click.option("--children", is_flag=True, help="With filters: take only the children that match.")
@click.option(
    "--overtaken",
    is_flag=True,
    help="Run a task even if a later task of its ordering key has overtaken it. It may write old "
    "data over new.",
)
@click.option(
    "--from-start",
    is_flag=True,
    help="Discard the task's checkpoint. For a workflow, use --from and --new-keys instead.",
)
@click.option(
    "--group",
    help="With --from and filters: only this group of workflows, which have failed and compensated "
    "in the same way.",
)
@over_option
@filter_options()
@all_option
@dry_run_option
@yes_option
@wait_option
@client_options
def resume(*, task_ids: tuple[str, ...], url: str, patience: float, **options: Any) -> int:
    """Continue the tasks with the given IDs, or all failed and paused tasks that match.

    Failed steps and children run again with their old step keys, and so do the tasks that the
    failure has cancelled. No completed step runs again, and a task goes on from its checkpoint. A
    workflow that somebody has cancelled only finishes its cancellation, unless you give its ID and
    --from. A task that a later task of its ordering key has overtaken needs --overtaken.

    A paused step gets all its attempts again, also in a descendant, unless you give --result or
    --fail.

    Filters leave out the workflows that have compensated, and the tasks with max_attempts=1 that
    were cut off after their start. They take cancelled or expired tasks only with --status. Of a
    schedule that allows no overlap, they take only the oldest failed run.
    """
    filters = options["filters"]
    if bool(task_ids) == bool(filters or options["all"]):
        raise click.UsageError("give either IDs, or filters or --all")
    if verb := _OTHER_VERBS.get(filters.get("status")):
        raise click.UsageError(f"for {filters['status']} tasks, use `quorate {verb}`")
    if not options["keep_keys"] and options["from_step"] is None:
        raise click.UsageError("--new-keys requires --from, the first step that gets a new key")
    if options["group"] is not None and (task_ids or options["from_step"] is None):
        raise click.UsageError("--group requires --from, and filters or --all")
    if options["signals"] == "discard" and options["keep_keys"]:
        raise click.UsageError("--signals discard requires --new-keys")
    if options["children"] and task_ids:
        raise click.UsageError("--children requires filters or --all")
    if options["alone"] and not (task_ids or options["children"] or "parent" in filters):
        raise click.UsageError("--alone requires IDs, --parent or --children")
    settling.check_usage(task_ids, options)
    request = _Resume(pace_arguments(options.pop("over"), task_ids), **options)
    work = partial(request.by_ids, task_ids) if task_ids else request.by_filters
    return with_client(url, patience, work)


retry = click.Command(
    "retry",
    callback=resume.callback,
    params=resume.params,
    help="Another name of `quorate resume`, with the same options.",
    short_help="Another name of resume.",
)


class _Resume:
    """One invocation of `quorate resume`: shows a preview, asks if needed, and resumes."""

    def __init__(self, pace: dict[str, Any], *, filters: Any, **options: Any) -> None:
        # Beside filters, `--all` means all that match.
        self._filters: Any = filters or {"all": True}
        self._selection = as_arguments(filters) or (["--all"] if options["all"] else [])
        self._options: Any = {key: options[key] for key in _OPTIONS if options[key]}
        self._options["keep_keys"] = options["keep_keys"]
        self._flags = [f"--{flag.replace('_', '-')}" for flag in _FLAGS if options[flag]]
        self._flags += settling.as_arguments(options)
        self._flags_by_id = [flag for flag in self._flags if flag != "--children"]
        self._pace = pace
        self._is_dry = options["dry_run"]
        self._wants_json = options["wants_json"]
        self._asks = not options["yes"] and is_terminal()
        self._waits = options["waits"]

    async def by_ids(self, task_ids: tuple[str, ...], client: Client) -> int:
        """Resume the tasks one by one, so that one refusal does not stop the others."""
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
        details = [preview["warning"], preview["children"], preview["dependants"]]
        has_details = any(details) or any(map(_rows, preview["groups"]))
        if self._is_dry or (has_details and preview["matching"]):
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
        is_question = self._asks and (self._selection or preview["warning"])
        summary = preview["summary"]
        lines = [summary if self._is_dry or is_question else summary.replace("would be", "will be")]
        for group in preview["groups"]:
            lines += ["", *_group_lines(group)]
            lines += self._commands(selection, group, is_refused=is_refused)
        if preview["other_groups"]:
            lines += ["", f"{preview['other_groups']:,} more groups are not shown: add a filter."]
        if any(line.endswith("--past COMPENSATION") for line in lines):
            lines += ["", _WHICH_PAST]
        if any("--from STEP" in line for line in lines):
            lines += ["", _WHICH_STEP]
        if children := preview["children"][:_CHILDREN_MAX]:
            lines += ["", *table_lines(children, _CHILD_COLUMNS, drop_first=(), width=None)]
        if preview["reason"]:
            lines += ["", f"Left out, for example: {preview['reason']}"]
        if preview.get("overtaken"):
            command = advised_resume(*selection, *self._flags, "--overtaken")
            lines += ["", f"To run the overtaken tasks too, AFTER the later ones: {command}"]
        if preview.get("cut_off"):
            lines += ["", _CUT_OFF]
        for text in filter(None, (preview["warning"], preview["signals_advice"])):
            lines += ["", text]
        for runs in preview["waiting_runs"]:
            lines += ["", *_waiting_run_lines(runs)]
        echo(*lines, err=not self._is_dry)

    def _commands(
        self, selection: list[str], group: types.ResumeGroup, *, is_refused: bool
    ) -> Iterator[str]:
        """Yield other commands that repair *group*. Only the user knows which step was undone."""
        if group.get("paused"):  # It has not ended, so it cannot go forward or start over.
            return
        to = "To DROP THE CANCEL and" if group["cancelled"] else "To"
        words = [*selection, *self._flags]
        if self._selection:  # The tasks were chosen by filters, not by ids.
            words += ["--group", group["group"] or ""]
        if self._pace:
            words.append(f"--over={self._pace['over']:g}s")
        start = self._options.get("from_step")
        if (start or "past" in self._options) and not is_refused:
            return
        if not group["resumed"]:
            yield from settling.way_to_finish(group)
        is_forward = bool(start and self._options["keep_keys"])
        step = start if is_forward else group["forward_from"]
        if step and (group["group"] or not self._selection):  # Filters need a group.
            command = advised_resume(*words, "--from", step)
            yield f"  {to} go forward instead, if nothing was undone: {command}"
        if not is_refused:
            yield from settling.ways_past(group, self._flags_by_id, to)
        must_finish = group["unfinished_compensations"] and not group.get("past_to_finish")
        is_settling = "results" in self._options or "accept" in self._options
        if group["group"] and not (is_forward or is_settling or must_finish):
            if self._options.get("signals") == "keep":
                words += ["--signals", "keep"]
            command = advised_resume(*words, "--from", "STEP", "--new-keys")
            yield f"  {to} start over, if the work is still wanted: {command}"


def _waiting_run_lines(runs: types.WaitingRuns) -> Iterator[str]:
    more = ", …" if runs["count"] > len(runs["tasks"]) else ""
    yield f"The schedule {runs['schedule']} allows no overlap, so these runs are left out:"
    yield f"  {', '.join(runs['tasks'])}{more}"
    yield "Repeat this command each time that its run has ended. A resume by id starts one at once."


def _group_lines(group: types.ResumeGroup) -> Iterator[str]:
    count, example = group["count"], group["example"]
    which = example if count == 1 else f"{count:,} tasks, such as {example}"
    which += " (paused)" if group.get("paused") else ""
    yield f"{group['type']}: {which}" + ("" if group["resumed"] else " (left out)")
    rows = _rows(group)
    width = max(map(len, rows), default=0) + 1
    for title, names in rows.items():
        yield f"  {f'{title}:':<{width}}  {', '.join(names)}"


def _rows(group: types.ResumeGroup) -> dict[str, list[str]]:
    """The lists of *group* that are not empty, by their titles."""
    begun = [f"{name} (unfinished)" for name in group["unfinished_compensations"]]
    rows = {
        "cause": group["causes"],
        "get their results": group.get("given", []),
        "fail": group.get("failed", []),
        "go past": group.get("passed", []),
        "accept other inputs": group.get("accepted", []),
        "run again": group["again"],
        "with new keys": group.get("new_keys", []),
        "stay" if group["resumed"] else "steps": group["stay"],
        "compensations": [*group["compensations"], *begun],
        "discarded signals": group["discarded_signals"],
        "reused signals": group["reused_signals"],
        "of the tasks": group["signalled"] if group["count"] > 1 else [],
    }
    return {title: names for title, names in rows.items() if names}
