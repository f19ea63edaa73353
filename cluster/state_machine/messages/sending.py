"""Sends a message: one command finds or submits the task with a unique key, and signals it.

The message's id is the submission's idempotency key, so it is still known after its task has gone.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

from quorate.cluster.state_machine.commands import Command, Refusal, Refused, too_early
from quorate.cluster.state_machine.descriptions import summarized, task_fields
from quorate.cluster.state_machine.idempotency import idempotency_keys
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.new_task import NO_EXTRAS, UNKNOWN_CONTENT_TYPE, NewTask
from quorate.cluster.state_machine.queue_patterns import Patterns
from quorate.cluster.state_machine.records.steps import StepOutcome, Steps
from quorate.cluster.state_machine.records.tasks import steps_of
from quorate.cluster.state_machine.registry import SUBMISSION, handles
from quorate.cluster.state_machine.rule_versions import MESSAGES_FROM
from quorate.cluster.state_machine.scope import new_tasks
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.step_values import THIRD_REPLAY
from quorate.cluster.state_machine.submitting import submissions
from quorate.cluster.state_machine.submitting.triage import require_looked_up
from quorate.cluster.state_machine.tasks import steps
from quorate.cluster.state_machine.tasks.commands import Submit
from quorate.cluster.state_machine.type_options.records import OptionsByType
from quorate.cluster.state_machine.unique import duplicates
from quorate.cluster.state_machine.workflows import signals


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

    Refused: as `Submit` and `Signal`, and ID_CONFLICT if the task is another tenant's.
    """
    if state.machine_version < MESSAGES_FROM:
        return too_early(state.machine_version, "a message", MESSAGES_FROM)
    (submitted,) = command.tasks
    if refused := state.of(Maintenance).refuse_submission([submitted.spec.type]):
        return refused
    require_looked_up(state, command.tasks, command.visible)
    (new,) = state.of(OptionsByType).apply(command.tasks)
    visible = None if command.visible is None else (*command.visible, new.spec.queue)
    key = new.idempotency
    if key is not None and (earlier := idempotency_keys.find_key(state, key, visible)):
        return Sent(earlier.task_id, has_started=False, is_duplicate=True)
    if refused := _refusal(state, new, visible, command.payload):
        return refused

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


def _refusal(state: State, new: NewTask, visible: Patterns, content: bytes) -> Refused | None:
    """Refuse now if storing the message would fail, so that no task is submitted without it."""
    unique = (new.extras or NO_EXTRAS).unique
    assert unique is not None, "the gateway makes the task of a message unique"
    task = state.task(duplicates.find_equal(state, new.spec, unique, visible) or "")
    if task is None:
        return signals.lack_of_space(state, new.id, Steps(0), content)
    if task.spec.tenant != new.spec.tenant:
        detail = "a task of another tenant has this unique_key: put the tenant into the key"
        return Refused(Refusal.ID_CONFLICT, detail)
    return signals.lack_of_space(state, task.id, steps_of(task) or Steps(0), content)
