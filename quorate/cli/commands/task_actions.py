"""`quorate cancel`, `run-now`, `wake` and `delete`: for tasks by ids or by filters."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from enum import Enum, auto
from functools import partial
from typing import Any, Literal, NamedTuple

import click

from quorate.base.values.frozen_texts import BY_DEPENDENCY, DORMANT
from quorate.cli.commands import late_steps
from quorate.cli.commands.calls import (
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
from quorate.cli.commands.filters import advised_resume, as_arguments, filter_options
from quorate.cli.commands.options import client_options
from quorate.cli.commands.output import Row, as_json
from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from quorate.protocol import types
from quorate.runtime.terminal import echo

ActionName = Literal["cancel", "run_now", "wake", "delete"]

_PREVIEWED_MAX = 100  # How many ids one preview request takes.
_OWES = "a compensation or a shielded step has failed"
_STAYS = "it has begun to compensate, or a shielded step has failed"
_UNSEEN = "its handler has already compensated for a failure, and would never see the cancel"

ids_argument = click.argument("task_ids", metavar="[ID]...", nargs=-1)
all_option = click.option(
    "--all", is_flag=True, help="Select all tasks that this command can change."
)
dry_run_option = click.option(
    "--dry-run", is_flag=True, help="Change nothing, and print what would be changed."
)


class _Unchanged(Exception):
    """The cluster has accepted an action, but that has not done what the user asked for."""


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


async def _run_one_now(client: Client, task_id: str) -> Row:
    """End a backoff or a delay. The cluster leaves a blocked task as it is."""
    task = await client.run_now(task_id)
    if task["status"] == "blocked":
        raise _Unchanged(
            f"nothing was changed, because task {task_id} is blocked. To see what it waits for:"
            f" quorate task {task_id} --steps"
        )
    return task


async def _cancel_one(client: Client, task_id: str, *, force: bool) -> Row:
    """Cancel a task. If it stays a dead letter, say why, and what finishes the cancel."""
    task = await client.cancel(task_id, force=force)
    if task["status"] != "failed":
        return task
    why, advice = _STAYS, f"To finish it: quorate resume {task_id}"
    with suppress(RequestRefused):  # The cancel has succeeded all the same.
        (group,) = (await client.resume_preview(task_id))["groups"]
        why = _OWES
        if group["group"] and not group["unfinished_compensations"]:
            names, why = ", ".join(group["compensations"]), _UNSEEN
            advice = (
                f"If all is undone: quorate cancel --force {task_id}. If these steps have undone"
                f" nothing ({names}), name each of them, so that the handler gets the cancel:"
                f" quorate resume {task_id} --past COMPENSATION"
            )
    remark = f"stays a dead letter, because {why}. It remembers the cancel"
    echo(f"quorate: {task_id} {remark}. {advice}", err=True)
    return task


_CANCEL = _Action("cancel", "cancelled", Client.cancel, Client.cancel_tasks)
_RUN_NOW = _Action("run_now", "made due", _run_one_now, Client.run_tasks_now)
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
    then undo its work. So may a failed one, which filters take only with --status failed.
    """
    if force and not options["task_ids"]:
        raise click.UsageError("--force requires IDs")
    return _run(_CANCEL._replace(one=partial(_cancel_one, force=force)), **options)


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
    workflow's steps, and with IDs the delay of a scheduled task. The attempt counts as usual, and
    still needs a worker and its limits.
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

    A workflow that has not ended must be cancelled first. Deleting a workflow also deletes its
    descendants. The command says how many matching tasks it has skipped.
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
    if dry_run:
        _check_previewed(action, task_ids)

    async def work(client: Client) -> int:
        if task_ids and not dry_run:
            if not yes:
                await confirm_children(client, action.name, task_ids)
            return await _by_ids(client, action, task_ids, waits=waits, wants_json=wants_json)
        verdict = await _prepare(client, action, filters, asks=not (yes or dry_run))
        if verdict is not _Verdict.GO_AHEAD:
            return 1 if is_strict and verdict is _Verdict.ALL_SKIPPED else 0
        if dry_run:
            return await _dry_run(client, action, task_ids, filters, wants_json=wants_json)
        operation_id = await action.many(client, **filters, **pace)
        status = await follow_operation(
            client,
            operation_id,
            action.done,
            waits=waits,
            wants_json=wants_json,
            is_strict=is_strict,
        )
        if action.name == "cancel" and waits:
            await _report_cancel(client, filters)
        return status

    return with_client(url, patience, work)


async def _by_ids(
    client: Client, action: _Action, task_ids: tuple[str, ...], *, waits: bool, wants_json: bool
) -> int:
    status = await apply_to(task_ids, partial(action.one, client), wants_json=wants_json)
    if action.name == "cancel" and waits:
        await late_steps.report_ids(client, task_ids)
    return status


def _check_previewed(action: _Action, task_ids: tuple[str, ...]) -> None:
    previewed_max = 0 if action in (_WAKE, _RUN_NOW) else _PREVIEWED_MAX
    if len(task_ids) > previewed_max:
        most = f", or up to {previewed_max} IDs" if previewed_max else ""
        raise click.UsageError(f"--dry-run requires filters or --all{most}")


async def _report_cancel(client: Client, filters: Any) -> None:
    if filters.get("status") == "failed":
        await _warn_of_owed_steps(client, filters)
    await late_steps.report_matches(client, filters)


async def _prepare(client: Client, action: _Action, filters: Any, *, asks: bool) -> _Verdict:
    """Print the warnings for a bulk action, and confirm it if *asks*."""
    if action.name == "cancel" and filters:
        await _warn_of_ended(client, filters)
    return await _ask(client, action, filters) if asks else _Verdict.GO_AHEAD


async def _dry_run(
    client: Client, action: _Action, task_ids: tuple[str, ...], filters: Any, *, wants_json: bool
) -> int:
    preview = await client.preview(action.name, *task_ids, **filters)
    if action is _DELETE and not task_ids:
        await _warn_of_running(client, filters)
    what, notes = _summarize(preview)
    echo(as_json(preview) if wants_json else f"{what} would be {action.done}{notes}")
    return 0


async def _ask(client: Client, action: _Action, filters: Any) -> _Verdict:
    """Ask the user to confirm a bulk action."""
    preview = await client.preview(action.name, **filters)
    skips = action is _DELETE and await _warn_of_running(client, filters)
    if preview["matching"] == 0:
        _, notes = _summarize(preview)
        echo(f"no task can be {action.done}{notes}", err=True)
        return _Verdict.ALL_SKIPPED if skips or "reach" in preview else _Verdict.NO_MATCH
    confirm(_question(action.name, preview), cluster=await cluster_name(client))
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
            echo(
                f"quorate: failed tasks match, such as {task['id']}, and a resume would still run"
                " them. To cancel those too, repeat this command with --status failed",
                err=True,
            )
        if task := await _first_match(
            client, filters, status="cancelled", text=BY_DEPENDENCY.message("")
        ):
            echo(
                f"quorate: tasks match that a dependency has cancelled, such as {task['id']},"
                " and its resume would bring them back. To prevent that, use --status cancelled",
                err=True,
            )
        if task := await _first_match(client, filters, status="cancelled", error_group=DORMANT):
            echo(
                f"quorate: children from a backup match, such as {task['id']}. They go on when"
                " their workflow is resumed: pause their queue, and cancel them after that",
                err=True,
            )


async def _warn_of_owed_steps(client: Client, filters: Any) -> None:
    """Warn if a bulk cancel has left workflows failed, because only a resume can finish them."""
    with suppress(RequestRefused):  # The cancel has succeeded all the same.
        preview = await client.resume_preview(**filters)
        groups = [group for group in preview["groups"] if group["cancelled"]]
        count = sum(group["count"] for group in groups)
        if (others := await client.count_tasks("cancel", **filters) - count) > 0:
            echo(
                f"quorate: still failed: {number_of_tasks(others)} that no resume by filters takes."
                " A workflow that has compensated never sees a cancel. For advice, cancel it by ID",
                err=True,
            )
        if groups:
            command = advised_resume(*as_arguments(filters))
            echo(
                f"quorate: still failed: {number_of_tasks(count)}, such as {groups[0]['example']},"
                f" because {_OWES}. To finish the cancel: {command}",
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
        except (RequestRefused, _Unchanged) as error:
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
            effect = "its handler decides what is undone, which may be nothing"
            echo(f"quorate: {task_id} is being cancelled: {effect}", err=True)
    return status
