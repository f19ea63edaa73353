"""Handlers for `/schedules`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TypeVar, cast

from quorate.cluster.results import Committed
from quorate.cluster.state_machine.commands import Command, Refusal, Refused
from quorate.cluster.state_machine.schedules.commands import (
    SCHEDULES_FROM,
    DeleteSchedule,
    PauseSchedule,
    PutSchedule,
    ResumeSchedule,
    ScheduleChanged,
)
from quorate.cluster.state_machine.schedules.queries import GetSchedule, ScheduleView
from quorate.gateway.api.queues import name_of
from quorate.gateway.api.tasks import submitted_reply
from quorate.gateway.resources.task_options import rules_needed
from quorate.gateway.schema import queries, requests, schedules
from quorate.gateway.schema.outcomes import read_headers, write_headers
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.queries import FRESH, STALE
from quorate.gateway.server import turns
from quorate.gateway.server.calls import Call, Reply
from quorate.gateway.wire.encoding import decode_stored, is_same
from quorate.gateway.wire.offload import aside

R = TypeVar("R")


async def list_schedules(call: Call) -> Reply:
    """`GET /schedules`: a page of the schedules, sorted by name."""
    query, reading = queries.schedule_listing(call.query)
    answered = await call.service.read(query, reading)
    count = schedules.fitting(answered.value.schedules)
    if count < len(answered.value.schedules):
        answered = await call.service.read(replace(query, limit=count), reading)
    page = await _all_shown(answered.value.schedules)
    following = queries.cursor_text(queries.SCHEDULES, answered.value.next)
    listed = {"schedules": page, "count": len(page), "next": following}
    return Reply(listed, headers=read_headers(answered, reading))


async def get_schedule(call: Call) -> Reply:
    """`GET /schedules/{name}`: one schedule."""
    reading = queries.reading(call.query)
    name = name_of(call)
    answered = await call.service.read(GetSchedule(name), reading)
    headers = read_headers(answered, reading)
    return Reply(await _shown(_known(name, answered.value, headers)), headers=headers)


async def put(call: Call) -> Reply:
    """`PUT /schedules/{name}`: create or replace a schedule. The request is idempotent."""
    queries.nothing(call.query)
    name = name_of(call)
    defaults, rules = call.service.defaults, call.service.rules
    # Checking the cron expressions takes milliseconds, and one message may bring a hundred bodies.
    request = await call.parse(
        lambda body: schedules.put(body.value, name, defaults, body.written_in, rules=rules),
        is_slow=True,
    )
    if needed := rules_needed([request.command.definition], max(rules, SCHEDULES_FROM)):
        await call.service.check_rules(*needed)
    command = cast("PutSchedule", await call.service.allowed(request.command))
    reading = FRESH if request.is_dry_run else STALE
    known = (await call.service.read(GetSchedule(name), reading)).value
    if known is not None:
        command = _in_known_encoding(command, known)
    if request.is_dry_run:
        is_same_definition = known is not None and known.definition == command.definition
        change = "created" if known is None else "none" if is_same_definition else "updated"
        return Reply({"change": change})
    committed = await _proposed(call, command)
    changed = committed.reply
    change = "created" if changed.is_new else "none" if changed.is_duplicate else "updated"
    view = (await call.service.read_after(GetSchedule(name), committed.index)).value
    # The schedule was stored, even if another request has already deleted it.
    shown = {**await _shown(view or _ended(command)), "change": change}
    return Reply(shown, 201 if changed.is_new else 200, write_headers(committed))


async def delete(call: Call) -> Reply:
    """`DELETE /schedules/{name}`: delete a schedule. Its tasks are kept."""
    queries.nothing(call.query)
    committed = await _proposed(call, DeleteSchedule(name_of(call)))
    return Reply({"success": True}, headers=write_headers(committed))


async def pause(call: Call) -> Reply:
    """`POST /schedules/{name}/pause`: pause a schedule, so that it submits no tasks."""
    note = await call.parse(lambda body: schedules.note_of(body.value), empty={})
    return await _change(call, PauseSchedule(name_of(call), note))


async def resume(call: Call) -> Reply:
    """`POST /schedules/{name}/resume`: continue a paused schedule."""
    await call.parse(lambda body: requests.nothing(body.value), empty={})
    return await _change(call, ResumeSchedule(name_of(call)))


async def run(call: Call) -> Reply:
    """`POST /schedules/{name}/run`: submit a task of the schedule now."""
    queries.nothing(call.query)
    name = name_of(call)
    command = await call.parse(lambda body: schedules.run(body.value, name), empty={})
    committed = await _proposed(call, command)
    return await submitted_reply(call, committed.reply, committed.index, write_headers(committed))


async def _change(call: Call, command: Command[ScheduleChanged | Refused]) -> Reply:
    queries.nothing(call.query)
    committed = await _proposed(call, command)
    name, headers = committed.reply.name, write_headers(committed)
    view = (await call.service.read_after(GetSchedule(name), committed.index)).value
    return Reply(await _shown(_known(name, view, headers)), headers=headers)


async def _shown(view: ScheduleView) -> dict[str, object]:
    if schedules.is_unplanned(view):
        return await aside(schedules.schedule, view)
    return schedules.schedule(view)


async def _all_shown(views: Sequence[ScheduleView]) -> list[dict[str, object]]:
    shown = []
    for view in views:
        await turns.next_step()
        shown.append(await _shown(view))
    return shown


async def _proposed(call: Call, command: Command[R | Refused]) -> Committed[R]:
    await call.service.check_rules(SCHEDULES_FROM, "schedules")
    return await call.service.propose(command)


def _ended(command: PutSchedule) -> ScheduleView:
    """The schedule of *command*, without any past or future tasks."""
    return ScheduleView(
        name=command.name,
        definition=command.definition,
        queue=command.definition.kind.queue,
        is_paused=False,
        note=None,
        after_ms=0,
        moments=(),
        is_last_known=True,
        queued_ms=None,
        backlog=0,
        last=None,
        submitted=0,
        missed=0,
        skipped=0,
    )


def _known(name: str, view: ScheduleView | None, headers: dict[str, str]) -> ScheduleView:
    if view is None:
        detail = f"there is no schedule {name}"
        raise Problem(Refusal.SCHEDULE_UNKNOWN, detail, headers=headers)
    return view


def _in_known_encoding(command: PutSchedule, known: ScheduleView) -> PutSchedule:
    """Return *command*, with the stored schedule's payload if both decode to the same data.

    The state machine compares payloads as bytes. Without this step, the same data would look like a
    change when it is sent first as JSON and then as msgpack.
    """
    new, old = command.definition, known.definition
    if new.payload == old.payload or not is_same(
        decode_stored(old.payload, old.kind.content_type),
        decode_stored(new.payload, new.kind.content_type),
    ):
        return command
    kind = new.kind._replace(content_type=old.kind.content_type)
    return replace(command, definition=new._replace(payload=old.payload, kind=kind))
