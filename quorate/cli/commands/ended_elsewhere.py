"""Reports how the tasks of a backup or an old disk differ from a cluster's, for `resubmit`.

The backup or disk is the *source*, and *here* means the cluster. A *twin* is a task that the
cluster has under another id (see `twins.py`). This module neither submits nor cancels tasks. Its
only change to the cluster is that `compare` copies keys.
"""

from __future__ import annotations

import asyncio
import json
import shlex
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from itertools import chain, islice

from quorate.base.errors import StorageDamaged
from quorate.base.values.payloads import format_of
from quorate.base.values.step_values import (
    DEPENDENCY_PREFIX,
    RETRIES_FROM,
    StepKind,
    StepStatus,
    signal_id_of,
    signal_of,
)
from quorate.cli.commands.calls import LOOKUPS_MAX, number_of_tasks, task_if_known
from quorate.cli.commands.output import as_json
from quorate.cli.commands.twins import SETTLED, Twins
from quorate.client.client import Client
from quorate.client.errors import TaskUnknown
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.archive.blocks import finished_ms
from quorate.cluster.state_machine.model import COMPLETED, FAILED, FINAL
from quorate.cluster.state_machine.records.steps import Step, StepOutcome, Steps
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.uploads.queries import read_whole
from quorate.cluster.state_machine.workflows.steps import compensations, step_roles
from quorate.protocol import types
from quorate.protocol.wire.encoding import decode_stored
from quorate.protocol.wire.timestamps import format_ms
from quorate.runtime.terminal import echo

# The kinds of difference. Each text follows a number of tasks, as the heading of their list.
_OPEN = "completed or cancelled in the source, but STILL TO RUN here; `quorate cancel ID` stops one"
_FINISHED = (
    "ended in the source as workflows, but STILL TO RUN here; end them by force, because a plain"
    " cancel would compensate"
)
_UNDONE = (
    "undone in the source, but STILL TO RUN here as if they were not; end them by force. If you"
    " still owe their work, use `quorate resume ID --from STEP --new-keys`, and no other resume"
)
_HALF_UNDONE = (
    "partly undone in the source, but STILL TO RUN here as if they were not; cancel them, so that"
    " they compensate here"
)
_FAILED = "failed in the source, but still to run here; if the cause is not fixed, they fail again"
_OPEN_CHILD = (
    "completed in the source as children, but still to run here; they run again with the same ids"
    " and step keys. Do not cancel one alone, because its parent would take that for a failure"
)
_TWICE = "completed in the source AND here; look for double effects"
_UNWANTED = "cancelled in the source, but completed here; undo the effects if you must"
_NEEDLESS = (
    "completed or cancelled in the source, but failed here; do not resume them, and cancel them"
    " only with --force, because a plain cancel would compensate"
)
_DEAD = "failed in the source, and unknown here; --failed submits these dead letters"
_DONE = "completed or cancelled in the source, and unknown here; do not submit again"
_EXPIRED = "expired in the source, and unknown here; submit anew what you still need"
_REMOVED = "ended and removed in the source, but STILL TO RUN here; look for their effects"
_CHILD = "completed in the source as children; a parent that runs here runs them again"
_FURTHER = (
    "with steps or signals that only the source has; send any such signals again, in maintenance"
    " mode with --in-maintenance. Any such steps and children RUN AGAIN here, unless"
    " you end the task with `quorate cancel --force ID`"
)
_STALE = (
    "undone or started over in the source, but here AS THEY WERE BEFORE THAT; replace them with"
    " the workflows of the source, which `quorate resume` then repairs safely"
)
# The kinds that `compare` reports, in the order of its output: by rising urgency.
_KINDS = (
    _DONE, _EXPIRED, _DEAD, _NEEDLESS, _CHILD, _OPEN_CHILD, _FAILED, _UNWANTED, _TWICE, _OPEN,
    _FINISHED, _HALF_UNDONE, _UNDONE,
)  # fmt: skip
_REMEDIES = {
    _FINISHED: "cancel --force {ids}",
    _UNDONE: "cancel --force {ids}",
    _HALF_UNDONE: "cancel {ids}",
}
_IDS_PER_COMMAND = 100
_SIGNAL_CHARACTERS_MAX = 1_000
_NAMED_MAX = 10
_DATA_CHARACTERS_MAX = 60


async def compare(
    client: Client, state: State, twins: Twins, tasks: Iterator[Task], *, is_dry_run: bool
) -> None:
    """Print how the ended *tasks* differ, and copy the keys of those that must not run again."""
    lines: dict[str, list[tuple[str, str]]] = {kind: [] for kind in _KINDS}
    while batch := list(islice(tasks, LOOKUPS_MAX)):
        found = await _look_up(client, [task.id for task in batch])
        missing = [task for task in batch if found[task.id] is None]
        await twins.find(missing)
        if not is_dry_run:
            settled = [task for task in missing if task.status in SETTLED]
            await twins.copy_keys(settled)
            await twins.copy_unique(settled)
        twin_ids = [twins.ids[task.id] for task in missing if task.id in twins.ids]
        found |= await _look_up(client, twin_ids)
        for task in batch:
            twin = twins.ids.get(task.id)
            id_here = twin or task.id
            here = found.get(id_here)
            kind = _difference(task, here, has_twin=twin is not None)
            if kind in (_UNDONE, _HALF_UNDONE) and await _is_being_repaired(client, task):
                continue
            if kind:
                lines[kind].append((id_here, describe(state, task, twin, here)))
    for kind, listed in lines.items():
        _print_kind(kind, listed)


async def _is_being_repaired(client: Client, task: Task) -> bool:
    """Whether the cluster has started *task* over more recently than the source."""
    try:
        return _restart_lead(task, await client.steps_page(task.id)) < 0
    except TaskUnknown:
        return False


def _print_kind(kind: str, listed: list[tuple[str, str]]) -> None:
    """Print the (task id, description) pairs of one *kind*, and the commands that repair them."""
    if listed:
        echo(f"{number_of_tasks(len(listed))} {kind}:", *(line for _, line in listed), err=True)
    if kind in _REMEDIES:
        print_commands([task_id for task_id, _ in listed], _REMEDIES[kind])


def print_commands(ids: list[str], command: str) -> None:
    """Print *command* with the *ids* in place of `{ids}`. Many ids take several commands."""
    for start in range(0, len(ids), _IDS_PER_COMMAND):
        batch = " ".join(ids[start : start + _IDS_PER_COMMAND])
        # Only the last `{ids}` is replaced: a file name before it may contain braces too.
        echo(f"quorate {batch.join(command.rsplit('{ids}', 1))}", err=True)


async def list_stale(client: Client, state: State, tasks: Iterator[Task], source: str) -> set[str]:
    """Print the workflows that are better taken from the source, and return their ids."""
    stale, running = [], []
    for task in tasks:
        steps = steps_of(task)
        if steps is None or task.spec.is_child or task.status in SETTLED:
            continue
        is_undone = compensations.ends_with_compensation(steps)
        has_started_over = RETRIES_FROM in (steps.discarded or ())
        if not (is_undone or has_started_over):
            continue
        with suppress(TaskUnknown):
            page = await client.steps_page(task.id)
            lead = _restart_lead(task, page)
            if page["status"] == "completed" or lead < 0:
                continue
            if lead > 0 or _is_before_compensations(await client.steps(task.id), steps):
                stale.append(task)
                running += await _unfinished_tree(client, task.id)
    ids = [task.id for task in stale]
    _print_kind(_STALE, [(task.id, describe(state, task)) for task in stale])
    print_commands(running, "cancel --force {ids}")
    print_commands(ids, "delete --yes {ids}")
    resubmit = f"resubmit {shlex.quote(source)} --workflows --removed {{ids}}"
    print_commands([f"--id={task_id}" for task_id in ids], resubmit)
    return set(ids)


async def _unfinished_tree(client: Client, task_id: str) -> list[str]:
    """Return the ids of the task and its descendants, as far as they are unfinished.

    The caller must cancel each of them, because in maintenance mode a cancel reaches no child.
    """
    if (await client.steps_page(task_id))["status"] in FINAL:
        return []
    ids = [task_id]
    for step in await client.steps(task_id):
        is_child = step["task_id"] is not None and not step["name"].startswith(DEPENDENCY_PREFIX)
        if is_child and step["status"] == "open":
            ids += await _unfinished_tree(client, step["task_id"] or "")
    return ids


def _is_before_compensations(here: list[types.Step], steps: Steps) -> bool:
    """Whether the cluster lacks a compensation of the source, and has completed no extra step."""
    done = {step.name for step in steps.by_name.values() if step.status is StepStatus.COMPLETED}
    # A colon marks Quorate's own steps, such as those for dependencies and patches.
    work = (row for row in here if row["kind"] in ("function", "task") and ":" not in row["name"])
    if not done.issuperset(row["name"] for row in work if row["status"] == "completed"):
        return False
    names = {step["name"] for step in here}
    return any(name not in names for name, _ in compensations.list_begun(steps))


def _restart_lead(task: Task, here: types.StepPage) -> int:
    """Positive if the source has started *task* over more recently, negative if the cluster has."""
    steps = steps_of(task) or Steps(epoch=0)
    return (steps.discarded or {}).get(RETRIES_FROM, 0) - here["discarded"].get(RETRIES_FROM, 0)


async def list_further_along(client: Client, state: State, twins: Twins, tasks: list[Task]) -> None:
    """Print those of the *tasks* that both sides have, and that came further in the source."""
    entries = []  # For each task, its line and the commands that send its signals again.
    undone = []
    for task in tasks:
        if (steps := steps_of(task)) is None:
            continue
        task_id = twins.id_here(task.id)
        try:
            here = {(step["name"], step["task_id"]) for step in await client.steps(task_id)}
            page = await client.steps_page(task_id)
        except TaskUnknown:
            continue
        # The handler's steps and the signals have a number, as in `charge#1`. Dependencies do not.
        numbered = (step for step in steps.by_name.values() if "#" in step.name)
        with_effect = (step for step in numbered if step.kind is not StepKind.SLEEP)
        extra = [step for step in with_effect if (step.name, step.task_id) not in here]
        line = describe(state, task, twins.ids.get(task.id))
        is_active = page["status"] not in FINAL and _restart_lead(task, page) >= 0
        is_compensating = compensations.ends_with_compensation(steps)
        if is_compensating and any(map(step_roles.undoes, extra)):
            if is_active:
                undone.append((task_id, line))
        elif names := [step.name for step in extra]:
            named = as_json(names[:_NAMED_MAX]) + (" and more" if len(names) > _NAMED_MAX else "")
            signals = (step for step in extra if step.kind is StepKind.SIGNAL)
            commands = (_signal_command(state, task_id, steps, signal) for signal in signals)
            entries.append((f"{line}  {named}", *filter(None, commands)))
    if entries:
        echo(f"{number_of_tasks(len(entries))} {_FURTHER}:", *chain(*entries), err=True)
    _print_kind(_HALF_UNDONE, undone)


def _signal_command(state: State, task_id: str, steps: Steps, step: Step) -> str | None:
    """The command that sends the signal of *step* again, if its data is short, and is JSON."""
    body, content_type, _, _ = step.outcome or StepOutcome()
    content_type = format_of(content_type)
    try:
        stored = state.answer(State.read, body or b"", {})
        value = decode_stored(stored, content_type) if stored and content_type else None
        text = json.dumps(value, ensure_ascii=False, allow_nan=False)
    except (StorageDamaged, TypeError, ValueError):
        return None
    known = (steps.signal_ids or {}).items()
    ids = [f"--id={signal_id_of(key)}" for key, name in known if name == step.name]
    signal_name, _ = signal_of(step.name)
    words = ["--in-maintenance", *ids, "--", task_id, signal_name, text]
    line = shlex.join(["quorate", "signal", *words])
    is_exact = line.isprintable() and json.loads(text) == value
    return line if is_exact and len(text) <= _SIGNAL_CHARACTERS_MAX else None


async def list_unfinished(client: Client, ids: list[str]) -> None:
    """Print those of the *ids*, which the source has removed, that would still run here."""
    lines = []
    for start in range(0, len(ids), LOOKUPS_MAX):
        found = filter(None, (await _look_up(client, ids[start : start + LOOKUPS_MAX])).values())
        lines += [
            f"  {task['id']}  {task['type']}  {task['queue']}  {_data_of(task)}"
            for task in found
            if task["status"] not in FINAL
        ]
    if lines:
        echo(f"{number_of_tasks(len(lines))} {_REMOVED}:", *lines, err=True)


def describe(
    state: State, task: Task, twin: str | None = None, here: types.Task | None = None
) -> str:
    """Describe the task in one line, which begins with the task's id in the cluster."""
    spec, data = task.spec, "(large)"
    try:
        if not spec.plain.is_large:
            payload = state.answer(read_whole, task.payload, {})
            value = decode_stored(payload, spec.plain.content_type)
            data = _brief(value)
            if here is not None and here.get("data", ...) != value:
                data += f", but OTHER DATA here: {_data_of(here)}"
    except StorageDamaged:
        data = "(damaged)"
    created = format_ms(calendar.date_ms(state, task.created.wall_ms))
    line = f"  {twin or task.id}  {spec.type}  {spec.queue}  {task.status}  {created}  {data}"
    return f"{line}  (as in the source, where it is {task.id})" if twin else line


def _data_of(task: types.Task) -> str:
    return "(large)" if "data_bytes" in task else _brief(task["data"])


def _brief(value: object) -> str:
    text = as_json(value)
    return text[:_DATA_CHARACTERS_MAX] + ("..." if len(text) > _DATA_CHARACTERS_MAX else "")


async def _look_up(client: Client, ids: list[str]) -> dict[str, types.Task | None]:
    found = await asyncio.gather(*(task_if_known(client, task_id) for task_id in ids))
    return dict(zip(ids, found, strict=True))


def _difference(task: Task, here: types.Task | None, *, has_twin: bool) -> str | None:
    """The kind of difference for a task that has ended in the source; None if none matters."""
    if here is not None and here["status"] not in FINAL:
        return _still_open(task)
    if task.status not in SETTLED:  # It has failed or expired.
        if here or has_twin or task.spec.is_child:
            return None
        return _DEAD if task.status is FAILED else _EXPIRED
    is_completed = task.status is COMPLETED
    kind_if_run_here = _TWICE if is_completed else _UNWANTED
    if here is None:
        if has_twin:  # A twin that was removed has probably run.
            return kind_if_run_here
        return _CHILD if task.spec.is_child and is_completed else _DONE
    if here["status"] != "completed":
        return _NEEDLESS if here["status"] == "failed" else None
    is_one_run = is_completed and not has_twin and _is_same_end(task, here)
    return None if is_one_run else kind_if_run_here


def _still_open(task: Task) -> str | None:
    """The kind of a task that has ended in the source, and has not in the cluster."""
    steps = steps_of(task) or Steps(epoch=0)
    if task.status is not COMPLETED and compensations.ends_with_compensation(steps):
        return _UNDONE if compensations.has_compensated(task) else _HALF_UNDONE
    if task.status not in SETTLED:
        return _FAILED if task.status is FAILED else None
    if task.spec.is_child and task.status is COMPLETED:
        return _OPEN_CHILD
    return _FINISHED if task.spec.has_steps else _OPEN


def _is_same_end(task: Task, here: types.Task) -> bool:
    """Whether both sides show the same run. It compares durations: a clock fix shifts dates."""
    start, end = map(datetime.fromisoformat, (here["created_at"], here["finished_at"] or ""))
    if start == end and task.spec.is_child:  # `resubmit --workflows` has copied this child.
        return True
    return round((end - start).total_seconds() * 1000) == finished_ms(task) - task.created.wall_ms
