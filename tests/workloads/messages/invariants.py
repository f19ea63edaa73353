"""Models the messages of each task from the commands and replies, and compares it with the tasks.

A *chat* is the unique key that a message is sent to. If a task completes with unread messages, it
*hands them over* to a next task. Each message allows one hand-over. The `_check` methods also
update the model, so they must see the commands in log order.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from math import inf

from quorate.base.values.events import Event
from quorate.base.values.new_task import NO_EXTRAS
from quorate.base.values.step_values import THIRD_REPLAY
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.messages.sending import Send, Sent
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.scheduling.commands import Register
from quorate.cluster.state_machine.tasks.commands import (
    Accepted,
    Cancel,
    Complete,
    Fail,
    Retry,
    SetKeyRetention,
)
from quorate.cluster.state_machine.workflows.queries import GetSteps

QUEUE = "chats"
NAMES = ("message", "note")  # One for each chat. Workers report the same count for both.

ONE_TASK = "a message starts a task only if no equal one is unfinished"
ONCE = "each message is stored once, also if it is repeated"
OWN_TENANT = "a message reaches only a task of its tenant"
HANDED_OVER = "a next task gets the messages that a completed task has not read"
IN_PLACE = "each message is in exactly one task, in its order"
BOUNDED = "each message causes at most one next task"
NOT_AFTER_CANCEL = "no next task follows a request to cancel"
REPORTED = "only a worker that reports its reads gets a task that a message has started"


@dataclass(slots=True)
class _Task:
    chat: object
    tenant: str | None
    is_open: bool = True  # Whether new messages may go to it.
    inbox: list[bytes] = field(default_factory=list)
    hand_overs: int = 0  # How many next tasks its messages may still cause.


class MessagePromises:
    """Checks the tasks that messages have started, and those that follow them."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._tasks: dict[str, _Task] = {}  # The oldest first.
        self._sent: dict[bytes, int] = {}  # When each message was stored.
        self._remembered_ms = inf  # The shortest time for which keys have been kept.
        self._replays: dict[str | None, int] = {}  # The newest version that each worker has stated.

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one log entry: its commands with their replies, and its events."""
        for command, reply in replies:
            if isinstance(command, Send) and isinstance(reply, Sent):
                yield from self._check_send(command, reply)
            elif isinstance(command, SetKeyRetention):
                self._remembered_ms = min(self._remembered_ms, command.retention_ms)
            elif isinstance(command, Register):
                before = self._replays.get(command.worker_id, 0)
                self._replays[command.worker_id] = max(before, command.replay)
            elif isinstance(reply, Accepted) and reply.task_id in self._tasks:
                yield from self._check_change(command, reply)
        last_events = {event.task_id: event for event in events if event.task_id in self._tasks}
        for event in events:
            is_lease = event.kind == "leased" and event.task_id in last_events
            if is_lease and self._replays[event.worker_id] < THIRD_REPLAY:
                yield REPORTED, f"{event.worker_id} has got {event.task_id}"
        for task_id, event in last_events.items():
            yield from self._compare(task_id or "", event)

    def _check_send(self, command: Send, sent: Sent) -> Iterator[Finding]:
        (new,) = command.tasks
        text = command.payload
        now_ms = self._machine.state.now.wall_ms
        may_be_forgotten = now_ms - self._sent.get(text, now_ms) >= self._remembered_ms
        if sent.is_duplicate != (text in self._sent) and not may_be_forgotten:
            yield ONCE, f"{text!r} got {sent}"
        if sent.is_duplicate:
            return
        self._sent[text] = now_ms
        chat = (new.extras or NO_EXTRAS).unique
        own = self._newest_open(chat, new.spec.tenant)
        expected = own or new.id
        if own is None and any(task.chat == chat and task.is_open for task in self._tasks.values()):
            yield OWN_TENANT, f"{text!r} was accepted, although another tenant has its key"
        if sent.task_id != expected:
            yield ONE_TASK, f"{text!r} went to {sent.task_id}, not to {expected}"
        task = self._tasks.setdefault(sent.task_id, _Task(chat, new.spec.tenant))
        if task.tenant != new.spec.tenant:
            yield OWN_TENANT, f"{text!r} went to a task of the tenant {task.tenant}"
        task.inbox.append(text)
        task.hand_overs += 1

    def _check_change(self, command: object, reply: Accepted) -> Iterator[Finding]:
        task = self._tasks[reply.task_id]
        if reply.is_duplicate:
            return
        if isinstance(command, Complete):
            read_count = dict(command.read or ()).get(NAMES[0], 0)
            yield from self._check_completion(reply.task_id, task, read_count)
        elif isinstance(command, Cancel | Fail | Retry):
            task.is_open = isinstance(command, Retry)

    def _check_completion(self, task_id: str, task: _Task, read: int) -> Iterator[Finding]:
        """Check whether a next task follows, and move the unread messages to it in the model."""
        was_cancelled = not task.is_open  # A run may complete after a request to cancel it.
        task.is_open = False
        unread = task.inbox[read:]
        view = self._machine.answer(GetTask(task_id))
        next_id = None if view is None else view.next_task
        if next_id is None:
            if unread and task.hand_overs and not was_cancelled:
                yield HANDED_OVER, f"{task_id} has ended with {unread}"
            return
        if was_cancelled:
            yield NOT_AFTER_CANCEL, f"{next_id} follows {task_id}"
        if not task.hand_overs:
            yield BOUNDED, f"{next_id} follows {task_id}"
        other = self._newest_open(task.chat, task.tenant)
        if other not in (None, next_id):
            yield ONE_TASK, f"{next_id} follows {task_id}, although {other} is unfinished"
        following = self._tasks.setdefault(next_id, _Task(task.chat, task.tenant))
        following.inbox += unread
        # The next task inherits at most one hand-over per message, less the one just used.
        following.hand_overs += min(task.hand_overs, len(unread)) - 1
        del task.inbox[read:]

    def _compare(self, task_id: str, event: Event) -> Iterator[Finding]:
        task = self._tasks[task_id]
        if event.status in ("failed", "cancelled"):  # Also without a command, if a worker is lost.
            task.is_open = False
        page = self._machine.answer(GetSteps(task_id))
        if page is None:
            return
        stored = [step.result for step in page.steps]
        if stored != task.inbox:
            yield IN_PLACE, f"{task_id} has {stored}, not {task.inbox}"

    def _newest_open(self, chat: object, tenant: str | None) -> str | None:
        tasks = [(id_, task) for id_, task in reversed(self._tasks.items()) if task.is_open]
        return next(
            (id_ for id_, task in tasks if (task.chat, task.tenant) == (chat, tenant)), None
        )
