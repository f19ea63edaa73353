"""Replays a log, and copies the tasks that each command affects. It checks nothing."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple, cast

from quorate.base.values.events import Event
from quorate.base.values.frozen_texts import STOPPED
from quorate.base.values.new_task import NO_EXTRAS, Extras, TaskSpec
from quorate.base.values.step_values import (
    BEGUN_PREFIX,
    CLEANUP,
    DEPENDENCY_PREFIX,
    OPEN,
    StepCursor,
    StepKind,
    StepStatus,
    StepView,
)
from quorate.chaos.simulation.invariants.entries import without_rows
from quorate.chaos.simulation.invariants.raft import Applied
from quorate.cluster import codec
from quorate.cluster.state_machine.archive.lookups import read_task
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.commands import Command, NotLookedUp, Refused
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.archived_tasks import ActOnFound
from quorate.cluster.state_machine.operations.records import Operation, OperationKind, Operations
from quorate.cluster.state_machine.output.queries import GetOutput, OutputPage
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.records.steps import DETACHED, ERASED, WITHDRAWN, Steps
from quorate.cluster.state_machine.records.tasks import TaskRun
from quorate.cluster.state_machine.schedules.commands import RunSchedule
from quorate.cluster.state_machine.tasks.commands import Accepted, Retry
from quorate.cluster.state_machine.tasks.last_attempts import sole_tail
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep
from quorate.cluster.state_machine.workflows.queries import GetSteps
from quorate.cluster.state_machine.workflows.records import KeptChildren
from quorate.cluster.state_machine.workflows.steps import step_space
from tests.workloads.workflows.step_worker import step_key

_NO_RUN = TaskRun()
_READERS_MAX = 10
_RESUMING = (OperationKind.RESUME, OperationKind.RETRY_CHILDREN)


class TaskCopy(NamedTuple):
    """A task at one moment."""

    id: str
    spec: TaskSpec
    extras: Extras
    payload: bytes
    status: TaskStatus
    lease_token: int | None  # None unless it runs.
    attempts: int
    result: bytes | None
    checkpoint: bytes | None
    cancel_requested: bool
    is_picky: bool  # Whether it avoids some workers, after losses or failures, or waits for space.
    steps: Mapping[str, StepView]
    emitted: int | None  # As in `StepPage`, if the task has steps.
    output: OutputPage  # From the beginning.
    # For each simulated reader that paused earlier: the output it had read, and its next page.
    readers: Sequence[tuple[OutputPage, OutputPage]]
    steps_bytes: int  # How much of their limit the steps take.
    warnings: tuple[str, ...]
    cursor: StepCursor | None  # This and the next two: as in `StepPage`.
    discarded: Mapping[str, int]
    seen: int | None
    blocked_on: tuple[str, ...]  # The first steps that it waits for.
    resumable: frozenset[str]  # The steps whose children wait to be resumed.
    restarts: int
    is_stopped: bool  # Whether it has failed because a child cannot go on.
    code_version: str | None
    was_cut_off: bool  # Whether a run has ended without a report since its last step.
    doubts_code: bool  # Whether a run with another code version was cut off.
    is_alone: bool  # Whether it is a child that was retried without its parent.
    # The steps of children that were erased or retried alone, which `mending.py` checks. After a
    # resume, also the steps of children that somebody else has cancelled.
    lasting: frozenset[str]

    def functions(self) -> dict[str, StepView]:
        """The functions that are open steps."""
        still_open = (step for step in self.steps.values() if step.status is OPEN)
        return {step.name: step for step in still_open if step.kind is StepKind.FUNCTION}

    def work(self) -> list[StepView]:
        """The handler's functions and children, in the order in which it has added them."""
        steps = [step for step in self.steps.values() if ":" not in step.name]
        work = [step for step in steps if step.kind in (StepKind.FUNCTION, StepKind.TASK)]
        return sorted(work, key=lambda step: step.added)

    def keeps_key(self, step: StepView, start: StepView) -> bool:
        """Whether *step* keeps its key or its child in a resume that goes back to *start*."""
        if step.name == start.name.removeprefix(BEGUN_PREFIX):
            return False
        if step.added < start.added:
            return True
        is_undone = any(
            0 < (step.position or 0) < (other.position or 0)
            for other in self.work()
            if other.compensates not in (None, CLEANUP) and other.status is StepStatus.COMPLETED
        )
        return step.status is not StepStatus.COMPLETED and not is_undone

    def key_of(self, step: str) -> str:
        """The key that a worker would give this step."""
        return step_key(self.id, self.restarts, self.discarded, step)

    def needs_worker(self, step: str) -> bool:
        """Whether this step is an open function that is not in a backoff."""
        return step in self.functions() and self.steps[step].until_ms is None

    def start_of_retry(self, name: str | None) -> StepView | None:
        """The step that a retry from *name* means."""
        return self.steps.get(name or "") or self.steps.get(f"{BEGUN_PREFIX}{name}")

    def has_ended(self, step: str) -> bool:
        """Whether the task has this step, and the step has ended."""
        return step in self.steps and self.steps[step].status is not OPEN

    def awaited_tasks(self) -> dict[str, str]:
        """The child or dependency of each open step."""
        steps = self.steps.values()
        return {step.name: step.task_id for step in steps if step.task_id and step.status is OPEN}


class Change(NamedTuple):
    """What one command did, or what the timers did at the end of an entry."""

    log_index: int
    wall_ms: int
    date_ms: int
    cluster_ms: int
    command: Command[Any] | None  # None for the timers, and if it only asked for rows.
    events: Sequence[Event]
    # The tasks that may have changed, as far as they exist before and afterwards.
    before: Mapping[str, TaskCopy]
    after: Mapping[str, TaskCopy]
    is_settled: bool  # Whether the timers have run, and the work budget was enough for them.
    unread: frozenset[tuple[str, str]]  # The steps whose dependencies the leader must look up.
    is_last: bool  # Whether it ends its entry.
    is_resume: bool  # Whether the command resumes tasks, by their ids or by a filter.
    is_passed_on: bool  # Whether all cancels and resumes have reached the relatives of their tasks.
    reply: Any = None
    erased: tuple[str, ...] = ()  # The tasks that an erasure has removed.
    operations: tuple[str, ...] = ()  # The ids of the operations that have changed tasks.
    rules: int = 0

    @property
    def accepted(self) -> Command[Any] | None:
        """The command, unless it was refused or was a duplicate."""
        is_void = isinstance(self.reply, Refused) or getattr(self.reply, "is_duplicate", False)
        return None if is_void else self.command

    @property
    def stored(self) -> Sequence[NewStep]:
        """The steps of a worker's command that the cluster must have stored."""
        sent = self.command.steps if isinstance(self.command, AddSteps) else ()
        if isinstance(self.command, AddSteps) and self.command.has_more:
            # The cluster leaves out the children that would stop a retry.
            task = self.after[self.command.task_id]
            return [new for new in sent if new.name in task.steps or new.name not in task.resumable]
        if not self.is_stop:
            return sent
        # A stop still stores cancellations, outcomes, and the children that can go on.
        return [
            new for new in sent if new.cancel or new.result or new.error or self._is_sibling(new)
        ]

    def _is_sibling(self, new: NewStep) -> bool:
        """Whether *new* is a child that must start, although another one stops the run."""
        if new.task is None:
            return False
        task = self.after[getattr(self.command, "task_id", "")]
        step = task.steps.get(new.name)
        if step is None:
            runs_again = task.status in (TaskStatus.PENDING, TaskStatus.PROCESSING)
            return not (runs_again and new.name in task.resumable)
        return not STOPPED.matches(step.error)

    @property
    def adds_steps(self) -> bool:
        """Whether a worker has added or changed steps, other than by cancelling open ones."""
        command = self.accepted
        return isinstance(command, AddSteps) and not all(new.cancel for new in self.stored)

    @property
    def is_stay(self) -> bool:
        """Whether a worker has asked for untimed seconds, in a request that adds no step."""
        command = self.command
        if not isinstance(command, AddSteps) or not isinstance(self.reply, Accepted):
            return False
        adds_none = all(new.cancel for new in command.steps)
        return adds_none and command.untimed_ms > 0

    @property
    def is_stop(self) -> bool:
        """Whether the cluster ended the run instead of adding steps, as a child cannot resume."""
        command = self.command
        if not isinstance(command, AddSteps) or not isinstance(self.reply, Accepted):
            return False
        old, new = self.before[command.task_id], self.after[command.task_id]
        is_over = new.is_stopped or (new.lease_token != old.lease_token and not new.status.is_final)
        return is_over and any(step.name in old.resumable for step in command.steps)

    @property
    def receivers(self) -> list[str | None]:
        """The parents of the changed tasks that forward their output."""
        return [task.extras.parent for task in self.after.values() if task.extras.forwards_output]

    def reopened(self, task_id: str) -> list[str]:
        """The steps of the task's children that were retried by themselves."""
        old, new = self.before.get(task_id), self.after.get(task_id)
        if old is None or new is None or not self.is_resume:
            return []
        kinds = [event.kind for event in self.events if event.task_id == task_id]
        if old.status.is_final and kinds[:1] == ["ready"]:
            return []  # One filter has resumed the task itself, and then a child.
        names = [name for name in new.awaited_tasks() if not name.startswith(DEPENDENCY_PREFIX)]
        return [name for name in names if old.has_ended(name)]

    def overtaken(self, task_id: str) -> list[str]:
        """The ended steps that a cancel has opened or ended again. `steps.py` checks them."""
        old, new = self.before.get(task_id), self.after.get(task_id)
        if old is None or new is None:
            return []
        if self.is_resume or self.is_retried(task_id):
            return []
        return [
            name
            for name, step in old.steps.items()
            if step.status in (StepStatus.FAILED, StepStatus.CANCELLED)
            if (now := new.steps.get(name)) and now.position != step.position
            # A child that has begun to compensate stays failed.
            if now.status in (OPEN, StepStatus.CANCELLED)
            or (step.task_id and now.status is StepStatus.FAILED)
        ]

    def is_replaced(self, task_id: str) -> bool:
        """Whether a new task has taken the id of an earlier one."""
        is_new = any(
            event.kind == "submitted" and event.task_id == task_id for event in self.events
        )
        return is_new and task_id in self.before

    def is_woken_by_cancel(self, task_id: str) -> bool:
        """Whether the task was a failed workflow, and a cancel has put it back."""
        old = self.before.get(task_id)
        is_resume = self.is_resume or isinstance(self.command, AddSteps | RunSchedule)
        has_failed = old is not None and old.status is TaskStatus.FAILED
        return has_failed and not is_resume and self._is_put_back(task_id)

    def start_of_new_keys(self, task_id: str) -> StepView | None:
        """The step to which the command takes this task back, if it does."""
        retry = self.accepted
        if not isinstance(retry, Retry) or retry.task_id != task_id or retry.keeps_keys:
            return None
        return self.before[task_id].start_of_retry(retry.from_step)

    @property
    def goes_forward(self) -> bool:
        """Whether the command is a resume from a step with the old keys."""
        retry = self.command
        return isinstance(retry, Retry) and retry.keeps_keys and retry.from_step is not None

    def is_retried(self, task_id: str) -> bool:
        """Whether the task had ended, and was put back. It may have ended again at once.

        An ancestor that only waits for a child again does not count, nor does a cancel.
        """
        if self.reopened(task_id) or self.is_woken_by_cancel(task_id):
            return False
        return self._is_put_back(task_id)

    def _is_put_back(self, task_id: str) -> bool:
        kinds = {event.kind for event in self.events if event.task_id == task_id}
        old = None if self.is_replaced(task_id) else self.before.get(task_id)
        return old is not None and old.status.is_final and bool(kinds & {"ready", "blocked"})


def changes_of(ledger: Mapping[int, Applied]) -> list[Change]:
    """Apply the merged log to a new state machine, and return all changes."""
    replay = _Replay()
    return [change for index in sorted(ledger) for change in replay.apply(index, ledger[index])]


class _Replay:
    def __init__(self) -> None:
        self._machine = StateMachine()
        self._tasks: dict[str, TaskCopy] = {}
        self._changes: list[Change] = []  # Of the current entry.
        self._done: dict[Operation, int] = {}  # How far each unfinished operation had come.

    def apply(self, index: int, applied: Applied) -> Iterator[Change]:
        if applied.command is None:
            return
        entry = codec.unpack_entry(applied.command)
        self._changes = []

        def commands() -> Iterator[Command[Any]]:
            # The machine asks for the next command when it has applied the previous one.
            for group in entry.groups:
                for command in group.commands:
                    yield command
                    self._note(without_rows(command))

        done = self._machine.apply_entry(
            cast("Sequence[Command[Any]]", commands()),
            index=index,
            term=applied.term,
            cluster_time_ms=entry.cluster_time_ms,
            wall_time_ms=entry.wall_time_ms,
        )
        self._note(None)
        for change, reply in zip(self._changes, (*done.replies, None), strict=True):
            is_void = isinstance(reply, NotLookedUp)
            yield change._replace(command=None) if is_void else change._replace(reply=reply)

    def _note(self, command: Command[Any] | None) -> None:
        """Append the `Change` for *command*, which was just applied. None is the entry's end."""
        machine, tasks = self._machine, self._tasks
        noted_count = sum(len(change.events) for change in self._changes)
        events = machine.state.events[noted_count:]
        ids = [getattr(command, "task_id", None), *(event.task_id for event in events)]
        # A parent that has ended gets no event when a child ends its step.
        ids += [tasks[id_].extras.parent for id_ in ids if id_ in tasks]
        if command is None:  # The end of an entry removes the output that children have replaced.
            ids += [parent for change in self._changes for parent in change.receivers]
        for id_ in ids:  # This loop also visits what it appends.
            if id_ in tasks and tasks[id_].extras.forwards_output:
                ids.append(tasks[id_].extras.parent)
        affected = dict.fromkeys(filter(None, ids))
        before = {id_: tasks.pop(id_) for id_ in affected if id_ in tasks}
        after = {id_: copy for id_ in affected if (copy := self._copy(id_, before.get(id_)))}
        tasks.update(after)

        is_held = machine.state.of(Maintenance).mode is not None
        is_settled = command is None and machine.state.units_left > 0 and not is_held
        unread = frozenset((id_, step) for id_, step, _ in machine.state.of(Archive).awaited)
        erasing = machine.state.of(Maintenance).erasing
        is_erasure = isinstance(command, ActOnFound) and command.operation_id in erasing
        self._changes.append(
            Change(
                log_index=machine.applied_index,
                wall_ms=machine.wall_time_ms,
                date_ms=machine.wall_time_ms + machine.calendar_offset_ms,
                cluster_ms=machine.cluster_time_ms,
                command=command,
                events=events,
                before=before,
                after=after,
                is_settled=is_settled,
                unread=unread,
                is_last=command is None,
                is_resume=self._is_resume(command),
                is_passed_on=is_settled and not machine.state.of(KeptChildren).released,
                erased=tuple(id_ for id_ in before if is_erasure and id_ not in after),
                operations=tuple(op.id for op, done in self._done.items() if op.done > done),
                rules=machine.version,
            )
        )
        self._done = {op: op.done for op in machine.state.of(Operations).open.values()}

    def _is_resume(self, command: Command[Any] | None) -> bool:
        if not isinstance(command, ActOnFound):
            return isinstance(command, Retry)
        operation = self._machine.state.of(Operations).find(command.operation_id)
        return operation is not None and operation.kind in _RESUMING

    def _copy(self, task_id: str, old: TaskCopy | None) -> TaskCopy | None:
        task = self._machine.state.answer(read_task, task_id, {})
        if task is None:
            return None
        run = task.run or _NO_RUN
        steps = run.steps or Steps(0)
        page = None if run.steps is None else self._machine.answer(GetSteps(task_id))
        view = self._machine.answer(GetTask(task_id))
        assert view is not None, "the task exists"
        lasting = frozenset(
            step.name
            for step in steps.by_name.values()
            if step.stake == ERASED
            or step.fate == DETACHED
            or (steps.is_resume and step.fate == WITHDRAWN)
        )
        return TaskCopy(
            id=task_id,
            spec=task.spec.plain,
            extras=task.extras or NO_EXTRAS,
            payload=view.payload,
            status=task.status,
            lease_token=run.lease_token if task.status is TaskStatus.PROCESSING else None,
            attempts=run.attempts,
            result=view.result,
            checkpoint=view.progress,
            cancel_requested=run.cancel_requested,
            is_picky=run.is_suspect or bool(run.unstarted_by or run.aside or sole_tail(task)),
            steps={} if page is None else {step.name: step for step in page.steps},
            emitted=None if page is None else page.emitted,
            output=self._read(GetOutput(task_id)),
            readers=[] if old is None else self._readers(old),
            steps_bytes=step_space.used(self._machine.state, run.steps),
            warnings=view.warnings,
            cursor=None if page is None else page.next,
            discarded={} if page is None else dict(page.discarded),
            seen=None if page is None else page.seen,
            blocked_on=view.blocked_on,
            resumable=frozenset(steps.resumable or ()),
            restarts=steps.restarts,
            is_stopped=task.status is TaskStatus.FAILED and STOPPED.matches(run.error),
            code_version=run.code_version,
            was_cut_off=bool(run.losses or steps.was_cut_off or run.late_token),
            doubts_code=run.other_code_was_cut_off,
            is_alone=steps.is_alone,
            lasting=lasting,
        )

    def _readers(self, old: TaskCopy) -> list[tuple[OutputPage, OutputPage]]:
        """Read the next page for each reader of *old*, and for one that has all of its output."""
        pages = [*(earlier for earlier, _ in old.readers), old.output]
        distinct = list({page.next: page for page in pages if page.values}.values())
        return [  # Two of three readers can rewind. The third starts over instead.
            (page, self._read(GetOutput(old.id, page.next, rewinds=number % 3 != 1)))
            for number, page in enumerate(distinct[-_READERS_MAX:])
        ]

    def _read(self, query: GetOutput) -> OutputPage:
        page = self._machine.answer(query)
        assert page is not None, "only tasks that exist are copied"
        return page
