"""Applies the commands that create, delete, pause, resume and trigger schedules."""

from __future__ import annotations

from dataclasses import replace

from quorate.base.values.new_task import TaskSpec
from quorate.base.values.rule_versions import (
    EXACT_SCHEDULES_FROM,
    OWNED_TYPES_FROM,
    RESUMED_RUNS_FROM,
    SCHEDULES_FROM,
)
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.owners.records import Owners, claim, described, fenced
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.tasks import is_dead_letter
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.schedules import due_occurrences
from quorate.cluster.state_machine.schedules.commands import (
    DeleteSchedule,
    PauseSchedule,
    PutSchedule,
    ResumeSchedule,
    RunSchedule,
    ScheduleChanged,
)
from quorate.cluster.state_machine.schedules.queries import GetSchedule
from quorate.cluster.state_machine.schedules.records import CatchUp, Definition, Schedule, Schedules
from quorate.cluster.state_machine.schedules.sizes import (
    SCHEDULE_BYTES,
    definition_bytes,
    schedule_bytes,
)
from quorate.cluster.state_machine.scope import AddsTasksLater, ChoosesName, Scope, UsesRecord
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import retries
from quorate.cluster.state_machine.tasks.commands import Retry, SubmittedTask
from quorate.cluster.state_machine.tasks.queries import GetStatus

SCHEDULES_MAX = 100_000


def _of_definition(command: PutSchedule) -> Scope:
    def with_spec(spec: TaskSpec) -> PutSchedule:
        return replace(command, definition=command.definition._replace(spec=spec))

    name = ChoosesName(GetSchedule(command.name), command.name, Refusal.ID_CONFLICT)
    return AddsTasksLater(command.definition.spec, with_spec), name


def _of_name(command: DeleteSchedule | PauseSchedule | ResumeSchedule | RunSchedule) -> Scope:
    return (UsesRecord(GetSchedule(command.name), unknown(command.name)),)


@handles(
    PutSchedule,
    code=26,
    since=SCHEDULES_FROM,
    traffic=UPKEEP,
    scope=_of_definition,
    describe=PutSchedule.described,
)
def put(state: State, command: PutSchedule) -> ScheduleChanged | Refused:
    """Create or replace a schedule.

    Refused: UPGRADE_PENDING before state machine version 3; SCHEDULES_FULL when there are too many
    schedules; CLUSTER_FULL when the schedule would exceed the memory quota; as `owners.claim`.
    """
    if state.machine_version < SCHEDULES_FROM:
        return Refused(
            Refusal.UPGRADE_PENDING,
            f"the cluster uses version {state.machine_version} of its rules; schedules need "
            f"version {SCHEDULES_FROM}",
            ("early_schedule", state.machine_version),
        )
    if refused := fenced(state.tables.workers, command.worker_id):
        return refused
    by_key, key = state.of(Schedules).by_key, command.name
    old = by_key.get(key)
    if old is not None and (refused := _name_clash(state, command, old)):
        return refused
    owners = claim(
        () if old is None else old.owners,
        command.owners,
        item=f"schedule {command.name}",
        is_change=old is None or old.definition != command.definition,
        version=state.machine_version,
    )
    if isinstance(owners, Refused):
        return owners
    reply = _define(state, command, old)
    if not isinstance(reply, Refused):
        set_owners(state, by_key[key], owners)
    return reply


def _name_clash(state: State, command: PutSchedule, old: Schedule) -> Refused | None:
    """An operator may adjust a declared schedule, but another type of task would end its work."""
    type_ = old.definition.spec.type
    is_clash = old.owners and not command.owners and command.definition.spec.type != type_
    if not is_clash or state.machine_version < OWNED_TYPES_FROM:
        return None
    return Refused(
        Refusal.OWNED_BY_OTHERS,
        f"schedule {old.name} belongs to {', '.join(old.owners)}, and submits {type_}:"
        " choose another name, or delete that schedule first",
    )


def set_owners(state: State, schedule: Schedule, owners: Owners) -> None:
    """Replace the owners of a schedule."""
    if owners == schedule.owners:
        return
    state.bytes_used -= schedule_bytes(schedule)
    schedule.owners = owners
    state.bytes_used += schedule_bytes(schedule)
    text = described(f"schedule {schedule.name}", owners)
    due_occurrences.emit_event(state, "owners_changed", schedule, text)


def _define(state: State, command: PutSchedule, old: Schedule | None) -> ScheduleChanged | Refused:
    schedules = state.of(Schedules)
    definition = command.definition
    if old is not None and old.definition == definition:
        return ScheduleChanged(old.name, is_duplicate=True)
    if old is None and len(schedules) >= SCHEDULES_MAX:
        return Refused(
            Refusal.SCHEDULES_FULL,
            f"a cluster can have at most {SCHEDULES_MAX} schedules: delete one first",
            ("schedules_full", SCHEDULES_MAX),
        )
    now_ms = calendar.date_ms(state, state.now.wall_ms)
    # A new schedule gets its number below, once it is sure to be added.
    schedule = old or Schedule(command.name, definition, number=0, after_ms=now_ms)
    size = definition_bytes(definition)
    size += SCHEDULE_BYTES if old is None else -definition_bytes(old.definition)
    refused = quota.claim_setting(
        state,
        size,
        what=f"schedule {command.name} needs",
        cause=("no_memory_for_schedule", command.name),
    )
    if refused is not None:
        return refused

    if old is None:
        schedules.newest_number += 1
        schedule.number = schedules.newest_number
        schedules.add(schedule)
    else:
        _redefine(state, schedule, definition, now_ms)
    due_occurrences.emit_event(state, "schedule_changed", schedule)
    return ScheduleChanged(schedule.name, is_new=old is None)


def _redefine(state: State, schedule: Schedule, definition: Definition, now_ms: int) -> None:
    schedules = state.of(Schedules)
    is_retimed = schedule.definition.timing != definition.timing
    schedule.definition = definition
    if is_retimed:
        # Drop any postponed run, because it was due under the old timing.
        schedule.queued_ms, schedule.backlog = None, ()
        schedules.begin_anew(schedule, now_ms)
        return
    if definition.catch_up is not CatchUp.ALL:
        due_occurrences.drop_backlog(state, schedule)
    schedules.refresh(schedule)  # Update the timer, because the jitter may have changed.


@handles(
    DeleteSchedule,
    code=27,
    since=SCHEDULES_FROM,
    traffic=UPKEEP,
    scope=_of_name,
    describe=all_fields,
)
def delete(state: State, command: DeleteSchedule) -> ScheduleChanged | Refused:
    """Delete a schedule. Its tasks are kept."""
    schedule = state.of(Schedules).by_key.get(command.name)
    if schedule is None:
        return unknown(command.name)
    state.bytes_used -= schedule_bytes(schedule)
    state.of(Schedules).remove(schedule)
    due_occurrences.emit_event(state, "schedule_deleted", schedule)
    return ScheduleChanged(schedule.name)


@handles(
    PauseSchedule,
    code=28,
    since=SCHEDULES_FROM,
    traffic=UPKEEP,
    scope=_of_name,
    describe=all_fields,
)
def pause(state: State, command: PauseSchedule) -> ScheduleChanged | Refused:
    """Pause a schedule, or replace the note of a paused one."""
    schedule = state.of(Schedules).by_key.get(command.name)
    if schedule is None:
        return unknown(command.name)
    if schedule.is_paused and schedule.note == command.note:
        return ScheduleChanged(schedule.name, is_duplicate=True)
    _set_paused(state, schedule, command.note, is_paused=True)
    due_occurrences.emit_event(state, "schedule_paused", schedule, command.note)
    return ScheduleChanged(schedule.name)


@handles(
    ResumeSchedule,
    code=29,
    since=SCHEDULES_FROM,
    traffic=UPKEEP,
    scope=_of_name,
    describe=all_fields,
)
def resume(state: State, command: ResumeSchedule) -> ScheduleChanged | Refused:
    """Continue a paused schedule."""
    schedule = state.of(Schedules).by_key.get(command.name)
    if schedule is None:
        return unknown(command.name)
    if not schedule.is_paused:
        return ScheduleChanged(schedule.name, is_duplicate=True)
    if state.machine_version >= EXACT_SCHEDULES_FROM and not schedule.definition.catches_up_pauses:
        schedule.paused_until_ms = calendar.date_ms(state, state.now.wall_ms)
        due_occurrences.miss_paused(state, schedule)
    _set_paused(state, schedule, None, is_paused=False)
    due_occurrences.emit_event(state, "schedule_resumed", schedule)
    return ScheduleChanged(schedule.name)


def _of_run(command: RunSchedule) -> Scope:
    task_id = command.task_id
    chosen = ChoosesName(GetStatus(task_id), f"the id {task_id}", Refusal.ID_CONFLICT)
    return (*_of_name(command), chosen)


@handles(
    RunSchedule, code=30, since=SCHEDULES_FROM, traffic=UPKEEP, scope=_of_run, describe=all_fields
)
def run(state: State, command: RunSchedule) -> SubmittedTask | Refused:
    """Submit one task now, or resume the last one if it is a dead letter.

    Refused: ID_CONFLICT when another task has the id; CLUSTER_FULL when the task would exceed the
    memory quota; IN_MAINTENANCE; TYPE_REFUSED; as `Retry`.
    """
    schedule = state.of(Schedules).by_key.get(command.name)
    if schedule is None:
        return unknown(command.name)
    task = lookups.named_task(state, command.task_id)
    if task is not None and task.spec.schedule == schedule.name:
        return SubmittedTask(task.id, task.status, is_duplicate=True)
    if state.machine_version >= RESUMED_RUNS_FROM and (reply := _resume(state, schedule, command)):
        return reply
    now_ms = calendar.date_ms(state, state.now.wall_ms)
    return due_occurrences.submit(state, schedule, now_ms, command.task_id)


def _resume(
    state: State, schedule: Schedule, command: RunSchedule
) -> SubmittedTask | Refused | None:
    """Resume the last run if it is a dead letter. A new run would repeat its work with new keys."""
    last_id = schedule.last_task_id
    last = None if last_id is None else lookups.named_task(state, last_id)
    if last_id is not None and schedule.resumed_by == command.task_id:
        return SubmittedTask(last_id, last.status if last else None, is_duplicate=True)
    if last is None or last.spec.schedule != schedule.name or not is_dead_letter(last):
        return None
    if not matches(command.visible, last.spec.queue):
        return Refused(
            Refusal.FORBIDDEN, "the last run has failed in a queue that the token may not use"
        )
    reply = retries.retry(state, Retry.resuming(last.id, visible=command.visible))
    if isinstance(reply, Refused):
        return reply
    schedule.resumed_by = command.task_id
    return SubmittedTask(last.id, reply.status, is_duplicate=False)


def _set_paused(state: State, schedule: Schedule, note: str | None, *, is_paused: bool) -> None:
    state.bytes_used += sizes.text_bytes(note) - sizes.text_bytes(schedule.note)
    schedule.note = note
    state.of(Schedules).set_paused(schedule, is_paused=is_paused)


def unknown(name: str) -> Refused:
    """The refusal of a command for a schedule that does not exist."""
    return Refused(
        Refusal.SCHEDULE_UNKNOWN, f"there is no schedule {name}", ("schedule_unknown", name)
    )
