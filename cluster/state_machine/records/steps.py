"""The steps of one task (a workflow), as plain data with counts. `workflows/` has the rules.

A step is a function that the handler calls, a sleep, a signal, a child task, a dependency or a
request to cancel. It is *open* until it ends with an *outcome*. The tests' invariants check
the counts, the list of changes and the waits against the steps.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, NamedTuple

from mypy_extensions import mypyc_attr

from quorate.base.values import payloads
from quorate.base.values.new_task import Backoff
from quorate.base.values.payloads import Body, Payload
from quorate.base.values.step_values import (
    BEGUN_PREFIX,
    DEPENDENCY_PREFIX,
    LARGE_DIVISOR,
    OPEN,
    StepKind,
    StepStatus,
    signal_of,
    signal_step,
)

if TYPE_CHECKING:
    from quorate.cluster.state_machine.records.tasks import Task

# Aliases, because looking up an enum member is slow in Python 3.11.
_COMPLETED: Final = StepStatus.COMPLETED
_FAILED: Final = StepStatus.FAILED
_CANCELLED: Final = StepStatus.CANCELLED
_TASK: Final = StepKind.TASK

StepCounts = tuple[tuple[StepStatus, int], ...]


class StepOutcome(NamedTuple):
    """The result of a step, or its error and exception."""

    result: Payload | None = None
    content_type: str | None = None
    error: str | None = None
    exception: Body | None = None


class Attempts(NamedTuple):
    """The attempts of a function that is an open step, or was one."""

    max_attempts: int = 0  # If 0, the task's setting applies.
    backoff: Backoff | None = None  # If None, the task's setting applies.
    failed: int = 0  # The number of failed attempts, without the attempt that ends the step.
    token: int = 0  # The lease token of the attempt in progress; 0 between attempts.
    ended_ms: int = 0  # When the newest attempt ended.
    has_counted: bool = False  # Whether that attempt is one of `failed`.
    limits: tuple[tuple[str, int], ...] = ()  # As in `TaskSpec`, since version 6.
    # Wall time. If `token` is set, the limits let the attempt start then. Otherwise the attempt
    # waits for its limits, and asks them again then: see `workflows/steps/step_limits.py`.
    turn_ms: int = 0
    pauses: bool = False  # Whether the step pauses after its last attempt. Since version 13.

    @property
    def waits_for_limit(self) -> bool:
        """Whether the next attempt has asked its limits, and was not admitted."""
        return bool(self.turn_ms) and not self.token

    def after(self, attempt: int, ended_ms: int, *, counts: bool) -> Attempts:
        """The record after the end of this *attempt*."""
        failed = attempt if counts else attempt - 1
        return self._replace(
            failed=failed, token=0, ended_ms=ended_ms, has_counted=counts, turn_ms=0
        )


NO_ATTEMPTS: Final = Attempts()
PAUSED: Final = -1  # The `Step.order` of a paused function.

# The *stake* of a child that has not completed: what would be lost if a new task replaced it.
# The values are ordered: a higher one means a greater loss.
UNWANTED: Final = -1  # Only in a `Resumable`: a person has cancelled the child since.
NO_STAKE: Final = 0
ID_AT_STAKE: Final = 1  # It has run, and may have used its id as a key for other systems.
STEPS_AT_STAKE: Final = 2  # It has steps whose effects a new task might repeat.
ERASURE_AT_STAKE: Final = 3  # A new task would create an erased descendant again.
ERASED: Final = 4  # The child itself was erased.

# The *fate* of a child: what has happened to it, apart from its own runs. Since version 7.
NO_FATE: Final = 0
ABANDONED: Final = 1  # Its parent has cancelled it.
WITHDRAWN: Final = 2  # Somebody else has cancelled or deleted it.
RETRIED: Final = 3  # It was retried by itself.
DETACHED: Final = 4  # No plain retry of its parent discards its step.
STRANDED: Final = 5  # Its dependency has not completed. Before version 9, this is `WITHDRAWN`.


class Resumable(NamedTuple):
    """A child whose step a retry has discarded. The child resumes if a replay adds the step again.

    `workflows/resuming.py` has the rules.
    """

    task_id: str
    inputs: str | None = None  # As in `Step`.
    stake: int = STEPS_AT_STAKE
    place: int = 0  # How many of the remaining steps, signals aside, were added before its step.
    stop: tuple[str, str] | None = None  # If it or a descendant cannot resume: its id, and why.


def outcome_size(outcome: StepOutcome | None) -> int:
    """How much of `STEPS_BYTES_MAX` an outcome takes before version 5, and of a `StepPage`."""
    if outcome is None:
        return 0
    size, unset = payloads.size_of(outcome.result), len(payloads.unset_of(outcome.content_type))
    if payloads.is_large(outcome.result):
        return size // LARGE_DIVISOR + unset
    size += unset
    if outcome.exception is not None:
        size += payloads.size_of(outcome.exception)
    return size if outcome.error is None else size + len(outcome.error)


def outcome_weight(outcome: StepOutcome) -> int:
    """How much of `STEPS_BYTES_MAX` an outcome takes since version 5."""
    result, exception = payloads.size_of(outcome.result), payloads.size_of(outcome.exception)
    unset = len(payloads.unset_of(outcome.content_type))
    return (
        body_weight(result) + body_weight(unset) + body_weight(exception) + len(outcome.error or "")
    )


def body_weight(size: int) -> int:
    """An inline body counts in full; a stored one by a fraction, but no less than an inline one."""
    return min(size, max(payloads.INLINE_BYTES_MAX, size // LARGE_DIVISOR))


class SharedOutcome:
    """The outcome of a dependency. It is stored and counted once for all its dependants."""

    __slots__ = ("outcome", "unfinished", "users")

    def __init__(self, outcome: StepOutcome) -> None:
        self.outcome = outcome
        self.users = 0  # The number of steps whose `shared` refers to this outcome.
        # How many of those belong to unfinished tasks. At 0, this counts as memory of ended tasks.
        self.unfinished = 0


@mypyc_attr(acyclic=True)
class Step:
    """One step. Times are wall time."""

    __slots__ = (
        "added",
        "attempts",
        "changed",
        "code_version",
        "compensates",
        "created_ms",
        "failed_only_on",
        "fate",
        "finished_ms",
        "inputs",
        "is_dated",
        "is_message",
        "is_uncertain",
        "kind",
        "name",
        "order",
        "outcome",
        "owner",
        "position",
        "shared",
        "stake",
        "status",
        "task_id",
    )

    def __init__(self, name: str, kind: StepKind, created_ms: int) -> None:
        self.name = name
        self.kind = kind
        self.created_ms = created_ms
        self.finished_ms: int | None = None  # None while the step is open.
        self.status = OPEN
        self.outcome: StepOutcome | None = None
        self.shared = 0  # The outcome's key in `Workflows.shared`; 0 if the outcome is not shared.
        # The step's first and last place in `Steps.changes`, from 1. So `added <= changed`.
        self.added = 0
        self.changed = 0
        self.position = 0  # The order in which the task's steps ended, from 1; 0 while open.
        self.task_id: str | None = None  # The id of the child or of the dependency.
        self.code_version: str | None = None
        # For a dependency, a unique number that sorts by age. For a sleep, or a function in its
        # backoff, a `due_key` with the end time, or `PAUSED`. For a signal, see
        # `workflows/steps/later_signals.py`.
        self.order = 0
        self.is_dated = False  # Whether the end of a sleep is calendar time.
        self.owner: Task | None = None  # Its task, only while an index of `Workflows` has the step.
        self.inputs: str | None = None  # A digest of the inputs, which only workers interpret.
        self.compensates: str | None = None  # `AFTER_FAILURE`, `AFTER_EXCEPTION` or `CLEANUP`.
        self.attempts: Attempts | None = None  # Only for a function.
        self.failed_only_on: str | None = None  # For a function: see `tasks/last_attempts.py`.
        self.stake = NO_STAKE  # This and `fate` describe the step's child: see the constants above.
        self.fate = NO_FATE
        self.is_uncertain = False  # Whether an attempt that has failed may have had its effect.
        self.is_message = False  # Whether it is a message that no completion has reported as read.

    @property
    def needs_worker(self) -> bool:
        """Whether it is an open function that does not wait for the end of a backoff."""
        return self.attempts is not None and self.status is OPEN and not self.order

    @property
    def is_paused(self) -> bool:
        """Whether it is an open function that waits for a resume."""
        return self.order == PAUSED and self.status is OPEN

    @property
    def is_dependency(self) -> bool:
        """Whether the step stands for a task in `depends_on`."""
        return self.name.startswith(DEPENDENCY_PREFIX)

    def __repr__(self) -> str:
        return f"Step({self.name!r}, {self.status}, {self.position}, {self.outcome})"


# In `Steps.changes`, this stands for a change that is neither the first nor the last of its step.
SUPERSEDED: Final = Step("", StepKind.FUNCTION, 0)


def children_of(steps: Iterable[Step]) -> list[str]:
    """The ids of the children that these steps have created."""
    return [step.task_id for step in steps if step.task_id and not step.is_dependency]


@mypyc_attr(acyclic=True)
class Wait:
    """What a blocked task waits for: several lists of steps. It wakes when one list has ended.

    While the task is blocked, each list has at least one step that has not ended.
    """

    __slots__ = ("_lists", "_missing", "_only", "memory")

    def __init__(self, lists: dict[str, tuple[int, ...]], missing: list[int], memory: int) -> None:
        self.memory = memory  # The estimated size of this record, in bytes.
        self._store(lists, missing)

    def _store(self, lists: dict[str, tuple[int, ...]], missing: list[int]) -> None:
        # Most tasks wait for one step. Its name alone takes 250 bytes less than the two tables.
        is_single = missing == [1]
        self._only = next(iter(lists)) if is_single else ""
        self._lists = None if is_single else lists
        self._missing = None if is_single else missing

    @property
    def lists(self) -> dict[str, tuple[int, ...]]:
        """For each step that has not ended, the lists that contain it."""
        return {self._only: (0,)} if self._lists is None else self._lists

    @property
    def missing(self) -> list[int]:
        """For each list, how many of its steps have not ended."""
        return [1] if self._missing is None else self._missing

    def add(self, name: str, memory: int) -> None:
        """Add a step to the only list."""
        lists, missing = self.lists, self.missing
        lists[name] = (0,)
        self._store(lists, [missing[0] + 1])
        self.memory += memory

    def is_ended_by(self, name: str) -> bool:
        """Count the end of a step. Return whether it completes a list."""
        lists, missing = self.lists, self.missing
        for number in lists.pop(name, ()):
            missing[number] -= 1
            if not missing[number]:
                return True
        self._store(lists, missing)
        return False


@mypyc_attr(acyclic=True)
class Steps:
    """The steps of a task. The tables that few tasks need are None while they are empty.

    `count` keeps the fields from `open` to `weight` equal to their sums over `by_name`. So subtract
    a step before you change its name, status or outcome, and add it again afterwards.

    Attributes:
        epoch: only increases. A `StepCursor` points into `changes`, and is valid only in its epoch.
        changes: each step, at its indexes `added - 1` and `changed - 1`; elsewhere `SUPERSEDED`.
        horizon: the value of `ended` when the handler last decided on a step. The handler may have
            reacted to the failures up to this position, so a plain retry keeps them.
        discarded: how often each function step was discarded since the last restart, by name.
        former_children: the unfinished children of discarded steps, for `force` before version 13.
        signal_ids: the step name for each recent `signal_key`, oldest first, to `SIGNAL_IDS_MAX`.
        readers: the workers that keep a copy of the steps, each with its `StepCursor.change` in the
            current epoch. At most `READERS_MAX`.
        cancel_token: the lease during which a cancel was requested. That run may not know of it.
        has_restarted_cancelled: it has restarted after that request. Another restart cancels it.
        was_cut_off: a timeout or a crash has ended the last run, and no step was known to run.
        dormant_at: set while a task that was unfinished in a backup waits to be revived, to the
            value of `ended` in that backup. See `workflows/steps/dormancy.py`.
    """

    __slots__ = (
        "anew",
        "by_name",
        "cancel_token",
        "cancelled",
        "cancelled_below",
        "changes",
        "children",
        "children_cancelled",
        "children_failed",
        "children_open",
        "discarded",
        "dormant_at",
        "ended",
        "epoch",
        "failed",
        "failed_token",
        "former_children",
        "hand_overs",
        "has_restarted_cancelled",
        "horizon",
        "is_alone",
        "is_resume",
        "is_withdrawn",
        "keeps_keys",
        "memory",
        "next_task",
        "open",
        "read",
        "readers",
        "reruns_gone",
        "restarts",
        "resumable",
        "resumed_at",
        "seen",
        "shared",
        "signal_counts",
        "signal_ids",
        "size",
        "source",
        "stored",
        "stranded",
        "visible",
        "wait",
        "warnings",
        "was_cut_off",
        "weight",
    )

    def __init__(self, epoch: int) -> None:
        self.epoch = epoch
        self.by_name: dict[str, Step] = {}  # All steps, in the order in which they were added.
        self.changes: list[Step] = []
        self.ended = 0  # The highest `Step.position` so far.
        self.horizon = 0

        self.open = 0
        self.failed = 0
        self.cancelled = 0
        self.children = self.children_open = self.children_failed = self.children_cancelled = 0
        self.shared = 0  # How many steps have a shared outcome.
        self.size = 0  # The bytes that `STEPS_BYTES_MAX` limits before version 5.
        self.weight = 0  # The bytes that `STEPS_BYTES_MAX` limits since version 5.

        self.memory = 0  # Equals `sizes.steps_bytes` of this record.
        self.stored = 0  # Equals the sum of `disk_use.step_bytes` over all steps.
        self.wait: Wait | None = None  # Set if and only if the task is blocked.
        self.restarts = 0  # How often the handler has started over from a checkpoint.
        self.discarded: dict[str, int] | None = None
        self.former_children: tuple[str, ...] = ()
        self.signal_counts: dict[str, int] | None = None  # The number of signals of each name.
        self.signal_ids: dict[str, str] | None = None
        self.readers: tuple[tuple[str, int], ...] = ()
        self.cancel_token = 0
        self.has_restarted_cancelled = False
        self.warnings: tuple[str, ...] = ()  # Distinct texts, at most `WARNINGS_MAX`.
        self.seen: int | None = None  # The last position that any run is known to have reacted to.
        self.read: tuple[tuple[str, int], ...] | None = None  # See `signal_reads.py`.
        self.failed_token = 0  # The newest lease that has failed because of a function.
        self.was_cut_off = False
        self.resumable: dict[str, Resumable] | None = None  # By the names of their steps.
        self.resumed_at: int | None = None  # The value of `ended` when its parent resumed it.

        # The options of retries, which apply to all descendants: see the same fields of `Retry`.
        self.anew: tuple[str, ...] = ()
        self.keeps_keys = False
        self.is_resume = False
        self.visible: tuple[str, ...] | None = None
        self.reruns_gone = False  # Whether it was by id, so that a child that is gone runs again.

        self.is_alone = False  # Whether it is a child that was retried without its parent.
        self.is_withdrawn = False  # Whether it is a child that has had the fate `WITHDRAWN`.
        self.stranded: dict[str, None] | None = None  # The dependants that its end has cancelled.
        # The children of which a person has cancelled a descendant. None of them runs anew.
        self.cancelled_below: dict[str, None] | None = None
        self.hand_overs = 0  # How many next tasks its messages may still cause: see `messages/`.
        self.next_task: str | None = None  # The task that has got its unread messages.
        self.source = 0  # `Resubmit.source` while the task is being imported from a backup; else 0.
        self.dormant_at: int | None = None

    def list_again(self, step: Step) -> None:
        """Append *step* to `changes`, so that readers get its new state."""
        if step.changed != step.added:
            self.changes[step.changed - 1] = SUPERSEDED
        self.changes.append(step)
        step.changed = len(self.changes)

    def count(self, step: Step, sign: int) -> None:
        """Add *step* to the counts (1), or subtract it (-1)."""
        size = weight = outcome_size(step.outcome)
        # Signals count in full, so that their senders are slowed down early.
        if size > payloads.INLINE_BYTES_MAX and step.kind is not StepKind.SIGNAL:
            assert step.outcome is not None, "only an outcome has a size"
            weight = outcome_weight(step.outcome)
        self.size += sign * (len(step.name) + size)
        self.weight += sign * (len(step.name) + weight)
        children = sign if step.kind is _TASK and not step.is_dependency else 0
        self.children += children
        if step.shared:
            self.shared += sign
        if step.status is OPEN:
            self.open += sign
            self.children_open += children
        elif step.status is _FAILED:
            self.failed += sign
            self.children_failed += children
        elif step.status is _CANCELLED:
            self.cancelled += sign
            self.children_cancelled += children

    def counts(self) -> StepCounts:
        """How many steps have each status."""
        return _by_status(len(self.by_name), self.open, self.failed, self.cancelled)

    def child_counts(self) -> StepCounts:
        """Like `counts`, for the steps that are children."""
        return _by_status(
            self.children, self.children_open, self.children_failed, self.children_cancelled
        )

    def named(self, name: str) -> Step | None:
        """The step that a user means. A name that was used only once needs no number."""
        # The uses of a name are called `name#1`, `name#2`… If there is a second, it is ambiguous.
        if name in self.by_name or f"{name}#2" in self.by_name:
            return self.by_name.get(name)
        first = f"{name}#1"
        return self.by_name.get(first) or self.beginning_of(name) or self.beginning_of(first)

    def beginning_of(self, name: str) -> Step | None:
        """The marker that says that the step *name* had begun, if there is one.

        Only a compensation's marker counts, or one that a retry has left. The latter has no
        outcome, unlike a step that a worker has saved.
        """
        step = self.by_name.get(BEGUN_PREFIX + name)
        is_left = step is not None and step.status is _COMPLETED and step.outcome is None
        return step if step is not None and (step.compensates or is_left) else None

    def next_signal(self, name: str) -> str:
        """The name of the step that the next signal of this *name* becomes."""
        counts = self.signal_counts
        return signal_step(name, 1 if counts is None else counts.get(name, 0) + 1)

    def note_read(self, read: dict[str, int]) -> None:
        """Note how many signals of each name a handler has read before it returned."""
        for step in self.by_name.values():
            if step.is_message:
                name, number = signal_of(step.name)
                step.is_message = number > read.get(name, 0)

    def open_steps(self) -> list[Step]:
        """The steps that have not ended."""
        return [step for step in self.by_name.values() if step.status is OPEN] if self.open else []

    def retrying_steps(self) -> list[Step]:
        """The functions in a backoff. Only a function has `attempts`. Its `order` is its timer."""
        return [
            step
            for step in self.open_steps()
            if step.attempts is not None and step.order > 0 and not step.attempts.waits_for_limit
        ]

    def interrupted_steps(self) -> list[Step]:
        """The steps of a dormant task that were open in its backup."""
        return [
            step
            for step in self.by_name.values()
            if step.position > (self.dormant_at or 0)
            if step.kind is StepKind.SLEEP or step.task_id is not None or step.attempts is not None
        ]

    def resumable_children(self) -> list[str]:
        """The ids of the children that wait to be resumed."""
        return [child.task_id for child in self.resumable.values()] if self.resumable else []

    def renumber(self, epoch: int) -> None:
        """Begin a new epoch, after steps were removed from `by_name` or renamed."""
        self.epoch = max(epoch, self.epoch + 1)
        self.readers = ()
        self.changes = [step for step in self.changes if self.by_name.get(step.name) is step]
        for step in self.changes:
            step.added = 0
        for change, step in enumerate(self.changes, start=1):
            step.added = step.added or change  # A step may be listed twice: keep its first place.
            step.changed = change

    def __repr__(self) -> str:
        return f"Steps({self.epoch}, {list(self.by_name.values())})"


def _by_status(total: int, still_open: int, failed: int, cancelled: int) -> StepCounts:
    completed = total - still_open - failed - cancelled
    return (OPEN, still_open), (_COMPLETED, completed), (_FAILED, failed), (_CANCELLED, cancelled)
