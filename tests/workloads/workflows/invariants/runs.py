"""Checks who runs workflows and children, and how they may end."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from quorate.base.values.events import Event
from quorate.base.values.step_values import DEPENDENCY_PREFIX
from quorate.chaos.simulation.invariants.entries import Finding
from quorate.cluster.state_machine.flow_control.commands import SetQueue
from quorate.cluster.state_machine.model import PENDING
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.cluster.state_machine.scheduling.commands import Register
from quorate.cluster.state_machine.tasks.commands import Accepted, Cancel, Fail
from quorate.cluster.state_machine.workflows.commands import AddSteps, Restart, Suspend
from tests.workloads.workflows.invariants.changes import Change, TaskCopy
from tests.workloads.workflows.invariants.order import Order

_ORPHANS = "a child is cancelled when its parent no longer waits for it"
_FORCED = "force ends a task and its descendants"


class RunPromises:
    """Follows all tasks, and the workers that can run steps."""

    def __init__(self) -> None:
        self._tasks: dict[str, TaskCopy] = {}
        self._children: defaultdict[str, list[str]] = defaultdict(list)
        self._order = Order()
        self._incapable: set[str | None] = set()  # The workers that cannot run steps.
        self._limited: set[str] = set()  # The queues that have had settings.
        self._workers: dict[str, int] = {}  # With their versions of replays.
        self._forced: set[str] = set()  # The tasks that may end without a compensation.
        self._stepped_ms: dict[int | None, int] = {}  # From when each lease's timeout counts.
        # The tasks that must be cancelled soon, with the rule and the index from which it applies.
        self._must_cancel: dict[tuple[str, str], int] = {}
        # For each bulk deletion: the queue of its filter, and the queues that its token may use.
        self._deletions: set[tuple[str | None, tuple[str, ...]]] = set()
        self._hidden: set[str] = set()  # The tasks at which a token's deletion may have stopped.

    def check(self, change: Change) -> Iterator[Finding]:
        """Check one change, and update the model. The `_check` methods also do both."""
        # These three need `_tasks` as it was before the change.
        self._note_hidden(change)
        self._note_orphans(change)
        yield from self._check_command(change)
        for task_id in change.before:
            del self._tasks[task_id]
        self._tasks.update(change.after)
        for event in change.events:
            if task := change.after.get(event.task_id or ""):
                yield from self._check_event(change, event, task)
        self._order.note(change)
        yield from self._check_cancellations(change)

    def _check_cancellations(self, change: Change) -> Iterator[Finding]:
        """Drop what is done or excused from `_must_cancel`, and report what is overdue."""
        for (task_id, rule), index in list(self._must_cancel.items()):
            task = self._tasks.get(task_id)
            is_excused = task is not None and (task.cancel_requested or task_id in self._hidden)
            if task is None or task.status.is_final or (rule == _ORPHANS and is_excused):
                del self._must_cancel[task_id, rule]
            elif change.is_settled and index < change.log_index:
                yield rule, f"{task_id} is still {task.status}"

    def _note_hidden(self, change: Change) -> None:
        """Record the descendants of deleted tasks that are outside the deleting token's queues."""
        command = change.accepted
        queues = getattr(command, "descendants_in", None)
        if isinstance(command, ActOnTasks) and queues:
            self._deletions.add((command.filter.queue, queues))
        for old in [old for old in change.before.values() if old.id not in change.after]:
            if queues and old.id == getattr(command, "task_id", None):
                self._hide_below(old.id, queues)
            if not change.operations:
                continue
            for queue, reach in self._deletions:
                if queue in (None, old.spec.queue):
                    self._hide_below(old.id, reach)

    def _hide_below(self, task_id: str, queues: tuple[str, ...]) -> None:
        for child in filter(None, map(self._tasks.get, self._children[task_id])):
            if matches(queues, child.spec.queue):
                self._hide_below(child.id, queues)
            else:
                self._hidden.add(child.id)

    def _note_orphans(self, change: Change) -> None:
        """Record that children must be cancelled if their parent has stopped waiting for them."""
        given_up = [step.name for step in change.stored if step.cancel]
        for old in change.before.values():
            new = change.after.get(old.id)
            is_cancelled = new and new.cancel_requested and not old.cancel_requested
            for name, child in old.awaited_tasks().items():
                is_awaited = new and not new.status.is_final and name in new.awaited_tasks()
                if is_cancelled and not old.steps[name].compensates:
                    is_awaited = False
                if name in given_up and old.id == getattr(change.accepted, "task_id", None):
                    is_awaited = False
                if not is_awaited and not name.startswith(DEPENDENCY_PREFIX):
                    self._must_cancel.setdefault((child, _ORPHANS), change.log_index)

    def _check_command(self, change: Change) -> Iterator[Finding]:
        command = change.command
        if isinstance(command, Cancel) and command.force and isinstance(change.reply, Accepted):
            self._force(command.task_id, change.log_index)
        for task_id in change.erased:
            self._force(task_id, change.log_index, is_certain=False)
        if isinstance(command, AddSteps) and change.is_stay:
            self._stepped_ms[command.lease_token] = change.cluster_ms + command.untimed_ms
        command = change.accepted
        if isinstance(command, Register):
            if command.runs_steps:
                self._incapable.discard(command.worker_id)
            elif command.worker_id not in self._workers:
                self._incapable.add(command.worker_id)
            self._workers[command.worker_id] = command.replay
        elif isinstance(command, SetQueue):
            self._limited.add(command.queue)
        elif isinstance(command, AddSteps) and change.adds_steps:
            self._stepped_ms[command.lease_token] = change.cluster_ms + command.untimed_ms
        elif isinstance(command, Suspend | Restart):
            old, new = change.before[command.task_id], change.after[command.task_id]
            if old.lease_token != command.lease_token:
                yield "only the current lease ends a run", f"{command}"
            if new.attempts > old.attempts:
                yield "a suspension uses no attempt", new.id

    def _force(self, task_id: str, index: int, *, is_certain: bool = True) -> None:
        """Record a forced end of a task and its descendants. It is required only if *is_certain*.

        Force need not pass through a task that is removed, or has ended and is discarded.
        """
        self._forced.add(task_id)
        if is_certain:
            self._must_cancel.setdefault((task_id, _FORCED), index)
        named = {step.task_id for step in self._tasks[task_id].steps.values()}
        for child in filter(None, map(self._tasks.get, self._children[task_id])):
            is_linked = child.id in named or not child.status.is_final
            self._force(child.id, index, is_certain=is_certain and is_linked)

    def _check_event(self, change: Change, event: Event, task: TaskCopy) -> Iterator[Finding]:
        if event.kind == "submitted":
            self._children.pop(task.id, None)  # Those of an earlier task with this id.
            if task.extras.parent is not None:
                yield from self._check_new_child(task, self._tasks[task.extras.parent])
        elif event.kind == "leased":
            yield from self._check_lease(change, event, task)
        elif change.is_woken_by_cancel(task.id):
            return
        elif change.is_retried(task.id):
            self._forced.discard(task.id)
            parent = change.after.get(task.extras.parent or "")
            is_awaited = parent is not None and task.id in parent.awaited_tasks().values()
            if task.spec.is_child and not (is_awaited or task.is_alone):
                yield "a parent waits for its retried child", task.id
        elif event.kind == "expired" and task.spec.has_steps:
            yield "a task with steps does not expire", task.id
        elif event.kind == "cancelled" and task.spec.has_steps:
            command = change.command
            has_confirmed = isinstance(command, Fail) and command.is_cancelled
            is_by_handler = has_confirmed or isinstance(command, Restart)
            if not is_by_handler and task.id not in self._forced:
                yield "a cancelled task can finish its compensation", task.id
        elif _is_past_timeout(event) and event.lease_token in self._stepped_ms:
            since_ms = event.time_ms - self._stepped_ms[event.lease_token]
            if since_ms < (task.spec.policy.timeout_ms or 0):
                yield "a timeout counts anew after a step", f"{task.id} after {since_ms} ms"

    def _check_new_child(self, child: TaskCopy, parent: TaskCopy) -> Iterator[Finding]:
        self._children[parent.id].append(child.id)
        if parent.id in self._forced:
            self._forced.add(child.id)
        if child.spec.tenant is None and parent.spec.tenant is not None:
            yield "a child inherits its parent's tenant", child.id
        lock = child.spec.queue, child.extras.key
        if child.extras.key is not None and lock == (parent.spec.queue, parent.extras.key):
            yield "no child waits for its parent's key", child.id

    def _check_lease(self, change: Change, event: Event, task: TaskCopy) -> Iterator[Finding]:
        if event.worker_id in self._incapable and task.spec.has_steps:
            yield "a task with steps needs a worker that runs them", f"{event}"
        # A new task may go first if a worker without steps asks for it, or if a limit saves units.
        if self._incapable or task.is_picky or event.queue in self._limited:
            return
        replay = min(self._workers.values())
        for other in self._tasks.values():
            if (
                other.spec.replay <= replay
                and other.status is PENDING
                and other.id not in change.after
            ):
                yield from self._order.check(change, task, other)


def _is_past_timeout(event: Event) -> bool:
    """A run becomes overdue at its deadline, and may time out much later."""
    return event.kind == "overdue" or event.error == "timeout"
