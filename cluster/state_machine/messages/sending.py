"""Sends a message: one command finds or submits the task with a unique key, and signals it.

1. A message whose id is known changes nothing. The id is stored as the submission's idempotency
   key, so it is still known after its task has gone.
2. Any other message goes to the unfinished task with its unique key, or else to a new task.
3. All refusals come before the first change, so no task is submitted without its message.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, ClassVar, Final, NamedTuple

from quorate.base.values.new_task import (
    NO_EXTRAS,
    UNKNOWN_CONTENT_TYPE,
    Idempotency,
    NewTask,
    Unique,
)
from quorate.base.values.rule_versions import MESSAGES_FROM, NAMED_IDS_FROM
from quorate.base.values.step_values import THIRD_REPLAY
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.terms import KEY_PREFIX
from quorate.cluster.state_machine.commands import Command, Refusal, Refused, too_early
from quorate.cluster.state_machine.descriptions import summarized, task_fields
from quorate.cluster.state_machine.idempotency import idempotency_keys
from quorate.cluster.state_machine.idempotency.records import slot_of
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.queue_patterns import Patterns
from quorate.cluster.state_machine.records.steps import StepOutcome, Steps
from quorate.cluster.state_machine.records.tasks import Task, steps_of, tenant_of
from quorate.cluster.state_machine.registry import SUBMISSION, handles
from quorate.cluster.state_machine.scope import new_tasks
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.submitting import origins, submissions
from quorate.cluster.state_machine.submitting.triage import require_looked_up
from quorate.cluster.state_machine.tasks.commands import Submit
from quorate.cluster.state_machine.type_options.records import OptionsByType
from quorate.cluster.state_machine.unique import duplicates
from quorate.cluster.state_machine.workflows import signals
from quorate.cluster.state_machine.workflows.steps import steps

# A second task would silently split the conversation if the sender has meant the first.
_FOREIGN: Final = {
    "tenant": "a task of another tenant has this unique_key: give that task's tenant to reach it,"
    " or else put the tenant into the key",
    "type": "a task of another type has this unique_key: put the type into the key or, if you have"
    " renamed the type, list its former_names and run `quorate apply`",
}


class Sent(NamedTuple):
    """The task that has got the message, now or from an earlier command with the same key."""

    task_id: str
    has_started: bool  # Whether this command has added the task.
    is_duplicate: bool


@dataclass(frozen=True, slots=True)
class Send(Command[Sent | Refused]):
    """Deliver a message to the unfinished task that has the same unique key as the given task.

    If there is none, submit the given task, and deliver the message to it.
    """

    op: ClassVar[str] = "send"
    tasks: tuple[NewTask, ...]  # One task with a new id, which is unique among unfinished ones.
    name: str
    payload: bytes
    content_type: str = UNKNOWN_CONTENT_TYPE
    visible: tuple[str, ...] | None = None  # As in `Submit`.


def _describe(command: Send) -> dict[str, Any]:
    message = summarized({"name": command.name, "payload": command.payload})
    return {**message, "tasks": [task_fields(task) for task in command.tasks]}


@handles(
    Send, code=79, since=MESSAGES_FROM, traffic=SUBMISSION, scope=new_tasks, describe=_describe
)
def send(state: State, command: Send) -> Sent | Refused:
    """Submit the task unless an equal one is unfinished, and store the message as its signal.

    Refused: as `Submit` and `Signal`, and ID_CONFLICT if only another type or tenant has the key.
    """
    if state.machine_version < MESSAGES_FROM:
        return too_early(state.machine_version, "a message", MESSAGES_FROM)
    (submitted,) = command.tasks
    if refused := state.of(Maintenance).refuse_submission([submitted.spec.type]):
        return refused
    require_looked_up(state, command.tasks, command.visible)
    new, visible = _as_stored(state, command)
    keys = _keys_of(state, new, submitted.spec.queue, command.name)
    for key in keys:
        if earlier := idempotency_keys.find_key(state, key, visible):
            return Sent(earlier.task_id, has_started=False, is_duplicate=True)
    # A message goes to the equal task even if that has sent it. It never asks for a next run.
    equal = duplicates.as_duplicate(new, tenant_of(new))
    found = state.task(duplicates.find_equal(state, equal, _unique_of(new), visible) or "")
    if refused := _refusal(state, new, found, visible, command.payload):
        return refused

    if found is not None:  # `submit` must find the same task.
        submitted = duplicates.as_duplicate(submitted, tenant_of(new))
    return _deliver(state, command, submitted._replace(idempotency=keys[0] if keys else None))


def _as_stored(state: State, command: Send) -> tuple[NewTask, Patterns]:
    """The task as `submit` would store it, and the queues in which to look for an equal one.

    The type's options may change its queue, and its origin may give it a tenant.
    """
    (new,) = state.of(OptionsByType).apply(command.tasks)
    visible = None if command.visible is None else (*command.visible, new.spec.queue)
    (new,) = origins.recorded(state, (new,), visible)
    return new, visible


def _deliver(state: State, command: Send, submitted: NewTask) -> Sent | Refused:
    """Submit the task, even as a duplicate, which stores the message's id. Then signal it."""
    # Workers with earlier versions of replays do not say which messages they have read.
    submitted = submitted._replace(spec=submitted.spec._replace(replay=THIRD_REPLAY))
    reply = submissions.submit(state, Submit((submitted,), command.visible))
    if isinstance(reply, Refused):
        return reply
    task = state.tables.tasks[reply.tasks[0].task_id]
    outcome = StepOutcome(state.store(command.payload), command.content_type)
    signals.store(state, task, command.name, outcome, is_message=True)
    # Each message allows one follow-up task if it stays unread: see `hand_over.py`.
    steps.of(state, task).hand_overs += 1
    return Sent(task.id, has_started=not reply.tasks[0].is_duplicate, is_duplicate=False)


def _unique_of(new: NewTask) -> Unique:
    unique = (new.extras or NO_EXTRAS).unique
    assert unique is not None, "the gateway makes the task of a message unique"
    return unique


def _keys_of(state: State, new: NewTask, named_queue: str, name: str) -> list[Idempotency]:
    """The keys under which the message's id may be stored. A new id is stored under the first.

    An id counts within the message's *name*, and where its `unique_key` does. The gateway's key,
    which older rules have stored, lacks the name, the type, the queue and a derived tenant.
    """
    key = new.idempotency
    if key is None:
        return []
    if state.machine_version < NAMED_IDS_FROM:
        return [key]
    scopes = [""]
    if duplicates.is_scoped(state, new, _unique_of(new)):
        types = state.of(OptionsByType).names_of(new.spec.type)
        scopes = [f"{named_queue} {tenant_of(new) or ''}\n{type_}" for type_ in types]
    scoped = [key._replace(key=f"{key.key} {name}#{scope}") for scope in scopes]
    _require_keys(state, scoped)
    return [*scoped, key]


def _require_keys(state: State, keys: list[Idempotency]) -> None:
    """Raise `NotLookedUp` unless the archive was searched for these keys, and for their tasks."""
    slots = [slot_of(key.key) for key in keys]
    lookups.require(state, [KEY_PREFIX + slot for slot in slots])
    known = [record.task_id for slot in slots for record in lookups.known_keys(state, slot)]
    lookups.require(state, known)


def _refusal(
    state: State, new: NewTask, task: Task | None, visible: Patterns, content: bytes
) -> Refused | None:
    """Why the message cannot go to the equal *task*, or to *new* if there is no such task."""
    if part := _foreign_part(state, new, task, visible):
        return Refused(Refusal.ID_CONFLICT, _FOREIGN[part])
    if task is None:
        return signals.lack_of_space(state, new.id, Steps(0), content)
    return signals.lack_of_space(state, task.id, steps_of(task) or Steps(0), content)


def _foreign_part(state: State, new: NewTask, task: Task | None, visible: Patterns) -> str | None:
    """Say "type" or "tenant" if the unique key belongs only to a task that differs in that."""
    unique = _unique_of(new)
    if duplicates.is_scoped(state, new, unique):  # Then a foreign task is never the equal one.
        return None if task else duplicates.foreign_part(state, new, unique, visible)
    return "tenant" if task and task.spec.tenant != new.spec.tenant else None
