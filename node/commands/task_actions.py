"""`quorate cancel`, `retry`, `run-now`, `wake` and `delete`: for tasks by ids or by filters."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from enum import Enum, auto
from functools import partial
from typing import Any, Literal, NamedTuple

import click

from quorate.client.calls import SignalChoice
from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from quorate.client.submissions import without_none
from quorate.cluster.state_machine.records.error_groups import NO_VARIANT, cause_of
from quorate.cluster.state_machine.step_values import DORMANT, advice_for_failed
from quorate.node.commands.calls import (
    check_strict,
    cluster_name,
    confirm,
    follow_operation,
    is_terminal,
    number_of_tasks,
    over_option,
    pace_arguments,
    strict_option,
    wait_option,
    with_client,
    yes_option,
)
from quorate.node.commands.filters import filter_options
from quorate.node.commands.options import client_options
from quorate.node.commands.output import Row, as_json
from quorate.node.commands.retry_notices import Previewer, report_retry, warn_of_workflows
from quorate.node.commands.step_keys import ask_to_keep_keys, choose_keys, key_options
from quorate.protocol import types
from quorate.runtime.terminal import echo

ActionName = Literal["cancel", "retry", "run_now", "wake", "delete"]

_PREVIEWED_MAX = 100  # How many ids one preview request takes.
_OTHER_VERBS = {"retrying": "run-now", "completed": "copy"}  # Use these instead of `retry`.

ids_argument = click.argument("task_ids", metavar="[ID]...", nargs=-1)
all_option = click.option(
    "--all", is_flag=True, help="Select all tasks that this command can change."
)
dry_run_option = click.option(
    "--dry-run", is_flag=True, help="Change nothing, and print what would be changed."
)


class _Verdict(Enum):
    """What becomes of a bulk action after its preview."""

    GO_AHEAD = auto()
    NO_MATCH = auto()
    ALL_SKIPPED = auto()  # Tasks match, but the action would change none of them.


class _Action(NamedTuple):
    """An action on tasks, and the client's methods that carry it out."""

    name: ActionName
    done: str  # The participle for messages, such as "cancelled".
    one: Callable[[Client, str], Awaitable[Row]]
    many: Callable[..., Awaitable[str]]
    dry: Callable[[Client, tuple[str, ...]], Awaitable[int]] | None = None  # For a dry run by ids.


_CANCEL = _Action("cancel", "cancelled", Client.cancel, Client.cancel_tasks)
_RETRY = _Action("retry", "retried", Client.retry, Client.retry_tasks)
_RUN_NOW = _Action("run_now", "made due", Client.run_now, Client.run_tasks_now)
_WAKE = _Action("wake", "woken", Client.wake, Client.wake_tasks)
_DELETE = _Action(
    "delete",
    "deleted",
    lambda client, id_: delete_one(id_, client.delete_task),
    Client.delete_tasks,
)


@click.command(short_help="Cancel tasks.")
@ids_argument
@click.option(
    "--force",
    is_flag=True,
    help="With IDs: end the tasks and their descendants at once, without running a compensation.",
)
@filter_options()
@all_option
@dry_run_option
@yes_option
@wait_option
@client_options
def cancel(*, force: bool, **options: Any) -> int:
    """Cancel the tasks with the given IDs, or all unfinished tasks that match the filters.

    If a task is running, its worker stops it. A task with steps first cancels its children, and may
    then undo its work.
    """
    if force and not options["task_ids"]:
        raise click.UsageError("--force requires IDs")
    return _run(_CANCEL._replace(one=partial(Client.cancel, force=force)), **options)


@click.command(short_help="Retry failed, cancelled or expired tasks.")
@ids_argument
@click.option(
    "--from",
    "from_step",
    metavar="STEP",
    help="With IDs: also run this step and all later ones again, for example 'reserve#1'. A name "
    "that was used once needs no #1.",
)
@click.option(
    "--signals",
    type=click.Choice(["keep", "discard"]),
    help="With --from: reuse the signals that arrived after that step, or wait for new ones. By "
    "default, a terminal asks, and a script reuses them.",
)
@click.option(
    "--anew",
    metavar="CHILD",
    multiple=True,
    help="With one ID: run this child or descendant again from its start, instead of resuming it. "
    "Repeat it for more.",
)
@key_options
@click.option(
    "--children",
    is_flag=True,
    help="With filters: retry the children that match, instead of the other tasks. --parent "
    "implies this.",
)
@click.option(
    "--alone",
    is_flag=True,
    help="Run a child even if its parent cannot wait for it again, and so never learns of it.",
)
@over_option
@filter_options()
@all_option
@dry_run_option
@yes_option
@wait_option
@client_options
def retry(
    *,
    from_step: str | None,
    signals: SignalChoice | None,
    anew: tuple[str, ...],
    keep_keys: bool | None,
    children: bool,
    alone: bool,
    **options: Any,
) -> int:
    """Run the tasks with the given IDs again, or all failed tasks that match the filters.

    To repair failed work, use `quorate resume`, whose defaults cannot repeat a payment. A retry
    gives failed steps new step keys. A terminal asks first, unless an option has chosen.

    With IDs or --status, cancelled and expired tasks can be retried too. A task keeps its completed
    steps, and so do its children. The retry of a child leaves its siblings as they are.

    A retry does not bring back the dependants that the task's failure has cancelled.
    `quorate resume` names them.
    """
    if from_step is not None and not options["task_ids"]:
        raise click.UsageError("--from requires IDs")
    if signals is not None and from_step is None:
        raise click.UsageError("--signals requires --from")
    if anew and len(options["task_ids"]) != 1:
        raise click.UsageError("--anew requires one ID")
    if keep_keys and from_step is not None:
        raise click.UsageError("--keep-keys cannot be combined with --from, which gives new keys")
    if alone and not (options["task_ids"] or children or "parent" in options["filters"]):
        raise click.UsageError("--alone requires IDs, --parent or --children")
    if not options["task_ids"] and (options["filters"] or options["all"]):
        flags = {"children": children or None, "alone": alone or None, "keep_keys": keep_keys}
        options["filters"] |= without_none(flags)
    preview = Previewer(from_step, anew, alone, keep_keys, wants_json=options["wants_json"])
    asks = not options["yes"] and is_terminal()

    async def one(client: Client, task_id: str) -> types.RetriedTask:
        choice = signals or (await _ask_about_signals(client, task_id, from_step))
        keeps = await preview.announce(client, task_id, asks=asks)
        rest: Any = {"anew": anew, "keep_keys": keeps, "alone": alone}
        task = await client.retry(task_id, from_step=from_step, signals=choice or "keep", **rest)
        report_retry(task, has_chosen=choice is not None)
        return task

    options["yes"] = bool(options["task_ids"]) or not asks  # With ids, `one` asks for each task.
    return _run(_RETRY._replace(one=one, dry=preview.show), **options)


async def _ask_about_signals(client: Client, task_id: str, step: str | None) -> SignalChoice | None:
    if step is None or not is_terminal():
        return None
    try:
        later = await client.later_signals(task_id, step)
    except RequestRefused:  # The retry reports the reason.
        return None
    if not later:
        return None
    confirm(
        f"Reuse {', '.join(later)}? To wait for new signals instead, use --signals discard",
        cluster=await cluster_name(client),
    )
    return "keep"


@click.command("run-now", short_help="End the backoff of retrying tasks.")
@ids_argument
@over_option
@filter_options()
@all_option
@dry_run_option
@wait_option
@client_options
def run_now(**options: Any) -> int:
    """Start the next attempt of the retrying tasks with the given IDs, or that match the filters.

    Use this when you have fixed the cause of their errors. It also ends the backoff of a
    workflow's steps. The attempt counts as usual, and still needs a worker and its limits.
    """
    return _run(_RUN_NOW, yes=True, **options)


@click.command(short_help="Let blocked workflows replay.")
@ids_argument
@filter_options()
@all_option
@dry_run_option
@wait_option
@client_options
def wake(**options: Any) -> int:
    """Let the workflows with the given IDs replay, or all blocked ones that match the filters.

    Use this after a deployment that has changed what they wait for. Wait until the old workers have
    stopped. A workflow whose wait is the same blocks again.
    """
    return _run(_WAKE, yes=True, **options)


@click.command(short_help="Delete tasks permanently.")
@ids_argument
@filter_options()
@click.option("--damaged", is_flag=True, help="Only tasks whose data is damaged on all members.")
@all_option
@dry_run_option
@yes_option
@wait_option
@strict_option
@client_options
def delete(*, damaged: bool, **options: Any) -> int:
    """Permanently delete tasks by their IDs or by filters, except running ones.

    Deleting a workflow also deletes its descendants. The command says how many matching tasks it
    has skipped.
    """
    if damaged:
        options["filters"]["damaged"] = True
    return _run(_DELETE, **options)


def _run(
    action: _Action,
    *,
    task_ids: tuple[str, ...],
    filters: Any,
    dry_run: bool,
    yes: bool,
    waits: bool,
    url: str,
    patience: float,
    wants_json: bool,
    is_strict: bool = False,
    over: float | None = None,
    **chosen: bool,  # Only `all`, which as a parameter would hide the built-in function.
) -> int:
    check_strict(is_strict=is_strict, waits=waits)
    if chosen["all"]:
        filters = {**filters, "all": True}
    if bool(task_ids) == bool(filters):
        raise click.UsageError("give either IDs, or filters or --all")
    pace = pace_arguments(over, task_ids)
    previewed_max = 0 if action in (_WAKE, _RUN_NOW) else _PREVIEWED_MAX
    if dry_run and len(task_ids) > previewed_max:
        most = f", or up to {previewed_max} IDs" if previewed_max else ""
        raise click.UsageError(f"--dry-run requires filters or --all{most}")

    async def work(client: Client) -> int:
        if task_ids and not dry_run:
            if not yes:
                await confirm_children(client, action.name, task_ids)
            return await apply_to(task_ids, partial(action.one, client), wants_json=wants_json)
        verdict = await _prepare(client, action, filters, asks=not (yes or dry_run))
        if verdict is not _Verdict.GO_AHEAD:
            return 1 if is_strict and verdict is _Verdict.ALL_SKIPPED else 0
        if dry_run:
            return await _dry_run(client, action, task_ids, filters, wants_json=wants_json)
        operation_id = await action.many(client, **filters, **pace)
        return await follow_operation(
            client,
            operation_id,
            action.done,
            waits=waits,
            wants_json=wants_json,
            is_strict=is_strict,
        )

    return with_client(url, patience, work)


async def _prepare(client: Client, action: _Action, filters: Any, *, asks: bool) -> _Verdict:
    """Print the warnings for a bulk action, and confirm it if *asks*.

    For a retry that may reach workflows, the choice of step keys is added to *filters*.
    """
    if action.name == "retry" and (verb := _OTHER_VERBS.get(filters.get("status"))):
        raise click.UsageError(f"for {filters['status']} tasks, use `quorate {verb}`")
    if (variant := cause_of(filters.get("error")).variant) != NO_VARIANT:
        advice = "to select only such errors, use --error-group with the same text"
        echo(f"quorate: --error ignores {variant!r}; {advice}", err=True)
    if action.name == "cancel" and filters:
        await _warn_of_ended(client, filters)
    has_keys = action.name == "retry" and filters and await warn_of_workflows(client, filters)
    verdict = await _ask(client, action, filters) if asks else _Verdict.GO_AHEAD
    if verdict is _Verdict.GO_AHEAD and has_keys and "keep_keys" not in filters:
        filters["keep_keys"] = choose_keys(asks=asks)
    return verdict


async def _dry_run(
    client: Client, action: _Action, task_ids: tuple[str, ...], filters: Any, *, wants_json: bool
) -> int:
    if task_ids and action.dry is not None:
        return await action.dry(client, task_ids)
    preview = await client.preview(action.name, *task_ids, **filters)
    if action is _DELETE and not task_ids:
        await _warn_of_running(client, filters)
    what, notes = _summarize(preview)
    echo(as_json(preview) if wants_json else f"{what} would be {action.done}{notes}")
    return 0


async def _ask(client: Client, action: _Action, filters: Any) -> _Verdict:
    """Ask the user to confirm a bulk action. The choice of step keys is added to *filters*."""
    preview = await client.preview(action.name, **filters)
    skips = action is _DELETE and await _warn_of_running(client, filters)
    if preview["matching"] == 0:
        _, notes = _summarize(preview)
        echo(f"no task can be {action.done}{notes}", err=True)
        return _Verdict.ALL_SKIPPED if skips or "reach" in preview else _Verdict.NO_MATCH
    is_broad = cause_of(filters.get("error")).variant != NO_VARIANT
    # A retry asks only if it reaches beyond the matching tasks, or `--error` may match too many.
    if action.name != "retry" or "reach" in preview or is_broad:
        confirm(_question(action.name, preview), cluster=await cluster_name(client))
        if action.name == "retry" and "reach" in preview and "keep_keys" not in filters:
            filters["keep_keys"] = ask_to_keep_keys()
    return _Verdict.GO_AHEAD


def _summarize(preview: types.Matching) -> tuple[str, str]:
    """The tasks that an action reaches, and the remarks that follow them."""
    reach = preview.get("reach")
    summary = reach["summary"] if reach is not None else number_of_tasks(preview["matching"])
    what, semicolon, notes = summary.partition(";")
    return what, semicolon + notes


def _question(action: ActionName, preview: types.Matching) -> str:
    what, notes = _summarize(preview)
    remark = f" ({notes[2:]})" if notes else ""  # The notes begin with "; ".
    return f"{action.capitalize()} {what}{remark}?"


async def confirm_children(client: Client, action: ActionName, task_ids: tuple[str, ...]) -> None:
    """On a terminal, ask for confirmation if an action on these tasks affects their children."""
    if not is_terminal():
        return
    for start in range(0, len(task_ids), _PREVIEWED_MAX):
        try:
            preview = await client.preview(action, *task_ids[start : start + _PREVIEWED_MAX])
        except RequestRefused:  # The action reports the reason.
            return
        if "reach" in preview:
            confirm(_question(action, preview), cluster=await cluster_name(client))


async def delete_one(task_id: str, delete: Callable[[str], Awaitable[types.Reach | None]]) -> Row:
    """Delete a task, and print what else was deleted with it."""
    reach = await delete(task_id)
    if reach is None:
        return {"id": task_id, "status": "removed"}
    echo(f"quorate: deleted {reach['summary']}", err=True)
    return {"id": task_id, "status": "removed", "reach": reach}


async def _warn_of_running(client: Client, filters: Any) -> bool:
    """Warn if a deletion would skip running tasks, and return whether it would."""
    task = await _first_match(client, filters, status="processing")
    if task is not None:
        echo(f"running tasks match, such as {task['id']}; they are not deleted", err=True)
    return task is not None


async def _warn_of_ended(client: Client, filters: Any) -> None:
    """Warn if a bulk cancel skips ended tasks that are likely to run again."""
    with suppress(RequestRefused):  # The token may lack the role `read`.
        if task := await _first_match(client, filters, status="failed"):
            message = f"failed tasks match, and are not cancelled. One is {task['id']}"
            advice = advice_for_failed(task.get("parent"))
            if task.get("step_counts") and not task.get("parent"):
                advice = f"It may have steps to undo: `quorate cancel {task['id']}` says how"
            echo(f"quorate: {message}. {advice}", err=True)
        if task := await _first_match(client, filters, status="cancelled", error=DORMANT):
            echo(
                f"quorate: children from a backup match, such as {task['id']}. They go on when"
                " their workflow is resumed: pause their queue, and cancel them after that."
                " One that starts anew is another task, which exists only once its parent has run",
                err=True,
            )


async def _first_match(client: Client, filters: Any, **extra: Any) -> types.Task | None:
    """A task that matches the *extra* filters too, unless the user has given one of those."""
    if filters.keys() & {*extra, "damaged"}:
        return None
    query = {name: value for name, value in filters.items() if name != "all"}
    async with aclosing(client.tasks(**query, **extra)) as tasks:
        return await anext(tasks, None)


async def apply_to(
    task_ids: tuple[str, ...],
    action: Callable[[str], Awaitable[Row]],
    *,
    wants_json: bool,
    is_quiet: bool = False,
) -> int:
    """Call *action* for each task and print its new status; return 1 if any call was refused."""
    status = 0
    for task_id in task_ids:
        try:
            task = await action(task_id)
        except RequestRefused as error:
            echo(f"quorate: {error}", err=True)
            status = 1
            continue
        if is_quiet:
            continue
        echo(as_json(task) if wants_json else f"{task_id}  {task['status']}")
        if spared := ", ".join(task.get("spared", ())):
            advice = f"`quorate cancel --force {task_id}` stops them"
            echo(f"quorate: these compensations go on: {spared}; {advice}", err=True)
        elif task.get("step_counts") and task["cancel_requested"] and not task["finished_at"]:
            advice = "`quorate cancel --force` ends it now"
            effect = "its handler decides what is undone, which may be nothing"
            echo(f"quorate: {task_id} is being cancelled: {effect}; {advice}", err=True)
    return status
