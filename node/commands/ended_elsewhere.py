"""Compares the work of an old disk with that of a cluster. It neither submits nor cancels."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from datetime import datetime
from itertools import islice

from quorate.client.client import Client
from quorate.client.errors import TaskUnknown
from quorate.cluster.errors import StorageDamaged
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.archive.blocks import finished_ms
from quorate.cluster.state_machine.model import COMPLETED, FAILED, FINAL
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.step_values import StepKind
from quorate.cluster.state_machine.uploads.queries import whole
from quorate.node.commands.calls import LOOKUPS_MAX, number_of_tasks, task_if_known
from quorate.node.commands.output import as_json
from quorate.node.commands.twins import SETTLED, Twins
from quorate.protocol import types
from quorate.protocol.wire.encoding import decode_stored
from quorate.protocol.wire.timestamps import written
from quorate.runtime.terminal import echo

_OPEN = "completed or cancelled in the source, but STILL TO RUN here; `quorate cancel ID` stops one"
_TWICE = "completed in the source AND here; look for double effects"
_UNWANTED = "cancelled in the source, but completed here; undo the effects if you must"
_NEEDLESS = "completed or cancelled in the source, but failed here; do not retry"
_DEAD = "failed in the source, and unknown here; --failed submits these dead letters"
_DONE = "completed or cancelled in the source, and unknown here; do not submit again"
_EXPIRED = "expired in the source, and unknown here; submit anew what you still need"
_REMOVED = "ended and removed in the source, but STILL TO RUN here; look for their effects"
_CHILD = "completed in the source as children; a parent that runs here repeats them under new ids"
_AHEAD = (
    "with steps or signals that only the source has; send those signals again. Those children"
    " RUN AGAIN here under new ids and keys, unless you cancel or delete the task"
)
_KINDS = (_DONE, _EXPIRED, _DEAD, _NEEDLESS, _CHILD, _UNWANTED, _TWICE, _OPEN)  # By rising urgency.
_NAMED_MAX = 10
_DATA_CHARACTERS_MAX = 60


async def compare(
    client: Client, state: State, twins: Twins, tasks: Iterator[Task], *, is_dry_run: bool
) -> None:
    """Print how the ended *tasks* differ, and copy the keys of those that must not run again."""
    lines: dict[str, list[str]] = {kind: [] for kind in _KINDS}
    while some := list(islice(tasks, LOOKUPS_MAX)):
        found = await _look_up(client, [task.id for task in some])
        lacked = [task for task in some if found[task.id] is None]
        await twins.find(lacked)
        if not is_dry_run:
            done = [each for each in lacked if each.status in SETTLED]
            await twins.copy_keys(done)
            await twins.copy_unique(done)
        found |= await _look_up(client, [twins.ids[e.id] for e in lacked if e.id in twins.ids])
        for task in some:
            twin = twins.ids.get(task.id)
            if kind := _difference(task, found.get(twin or task.id), has_twin=twin is not None):
                lines[kind].append(describe(state, task, twin, found.get(twin or task.id)))
    for kind, listed in lines.items():
        if listed:
            for line in (f"{number_of_tasks(len(listed))} {kind}:", *listed):
                echo(line, err=True)


async def list_ahead(client: Client, state: State, twins: Twins, tasks: list[Task]) -> None:
    """Print those of the *tasks* that both sides have, and that came further in the source."""
    lines = []
    for task in tasks:
        if (own := steps_of(task)) is None:
            continue
        try:
            here = {(e["name"], e["task_id"]) for e in await client.steps(twins.id_here(task.id))}
        except TaskUnknown:
            continue
        made = (e for e in own.by_name.values() if e.kind is not StepKind.SLEEP and "#" in e.name)
        if names := [each.name for each in made if (each.name, each.task_id) not in here]:
            named = as_json(names[:_NAMED_MAX]) + " and more" * (len(names) > _NAMED_MAX)
            lines.append(f"{describe(state, task, twins.ids.get(task.id))}  {named}")
    if lines:
        echo(f"{number_of_tasks(len(lines))} {_AHEAD}:", *lines, err=True)


async def list_unfinished(client: Client, ids: list[str]) -> None:
    """Print those of the *ids*, which the source has removed, that would still run here."""
    lines = []
    for start in range(0, len(ids), LOOKUPS_MAX):
        found = filter(None, (await _look_up(client, ids[start : start + LOOKUPS_MAX])).values())
        lines += [
            f"  {each['id']}  {each['type']}  {each['queue']}  {_brief(each['data'])}"
            for each in found
            if each["status"] not in FINAL
        ]
    if lines:
        echo(f"{number_of_tasks(len(lines))} {_REMOVED}:", *lines, err=True)


def describe(
    state: State, task: Task, twin: str | None = None, here: types.Task | None = None
) -> str:
    """A line by which a person knows the task. It begins with its id in the cluster."""
    spec, data = task.spec, "(large)"
    try:
        if not spec.plain.is_large:
            payload = state.answer(whole, task.payload, {})
            value = decode_stored(payload, spec.plain.content_type)
            data = _brief(value)
            if here is not None and here["data"] != value:
                data += f", but OTHER DATA here: {_brief(here['data'])}"
    except StorageDamaged:
        data = "(damaged)"
    created = written(calendar.date_ms(state, task.created.wall_ms))
    line = f"  {twin or task.id}  {spec.type}  {spec.queue}  {task.status}  {created}  {data}"
    return f"{line}  (as in the source, where it is {task.id})" if twin else line


def _brief(value: object) -> str:
    text = as_json(value)
    return text[:_DATA_CHARACTERS_MAX] + "..." * (len(text) > _DATA_CHARACTERS_MAX)


async def _look_up(client: Client, ids: list[str]) -> dict[str, types.Task | None]:
    found = await asyncio.gather(*(task_if_known(client, each) for each in ids))
    return dict(zip(ids, found, strict=True))


def _difference(task: Task, here: types.Task | None, *, has_twin: bool) -> str | None:
    if task.status not in SETTLED:
        kind = _DEAD if task.status is FAILED else _EXPIRED
        return None if here or has_twin or task.spec.is_child else kind
    ran = _TWICE if task.status is COMPLETED else _UNWANTED
    if here is None:
        unknown = _CHILD if task.spec.is_child and task.status is COMPLETED else _DONE
        return ran if has_twin else unknown  # A twin that was removed has probably run.
    if here["status"] not in FINAL:
        return _OPEN
    if here["status"] != "completed":
        return _NEEDLESS if here["status"] == "failed" else None
    return None if task.status is COMPLETED and not has_twin and _is_same_end(task, here) else ran


def _is_same_end(task: Task, here: types.Task) -> bool:
    """Durations are compared, because a correction of a cluster's clock shifts its dates."""
    start, end = map(datetime.fromisoformat, (here["created_at"], here["finished_at"] or ""))
    if start == end and task.spec.is_child:  # `--workflows` has brought it.
        return True
    return round((end - start).total_seconds() * 1000) == finished_ms(task) - task.created.wall_ms
