"""What one generated workflow has done and seen, as its own code has reported it.

It imports nothing from Quorate, and knows nothing about saved steps.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field

ATTEMPTS = 3  # The `max_attempts` of all handlers.


@dataclass(frozen=True)
class Work:
    """The arguments of a function or a child."""

    label: str
    turns: int = 0  # How many turns of the event loop it takes.
    seconds: float = 0  # How long it takes after its effect.
    errors: int = 0  # How many of its calls raise an ordinary exception.
    refusals: int = 0  # It gives up until the user has retried the workflow this often.
    hangs: bool = False
    loses_answers: bool = False  # Until the user has retried, its connection breaks at the end.
    attempts: int = ATTEMPTS
    opens: str | None = None  # The saga that must commit or compensate once this has begun.
    is_awaited: bool = True  # Whether the handler always waits for the end of that saga.
    undoes: str | None = None  # The saga that this compensates. A cleanup has a *guard* instead.
    left: int = 0  # How many steps of that compensation follow.
    inside: tuple[str, ...] = ()  # The sagas whose compensations must not overtake it.
    path: tuple[str, str] | None = None  # The patch around it, and "old" or "new".


@dataclass(frozen=True)
class Outcome:
    """How a wait has ended, or what the handler has decided."""

    kind: str  # "result", "failed", "cancelled", "abandoned" or "decision".
    value: object = None
    is_repeatable: bool = field(default=True, compare=False)  # No error of the handler came first.


@dataclass(eq=False)
class Run:
    """One call of the handler, or of a child's."""

    number: int
    retries: int  # How often the user had retried the workflow.
    fresh_starts: int  # How many of these retries were from the first step.
    is_child: bool  # Whether its task is a child without steps.
    task_id: str
    turn: int  # How often the workflow had restarted.
    piece: str  # The label of the child whose steps it makes, or whose step it is. "" at the root.
    follows_cancel: bool = False  # Whether the user had begun to cancel the workflow.
    is_cut_off: bool = False
    has_crashed: bool = False  # Whether it was cut off in a way that uses an attempt.
    is_refused: bool = False  # Whether its version of the code did not fit the saved steps.
    has_restarted: bool = False
    has_own_error: bool = False
    has_transient_error: bool = False  # Whether the very next run is without that error.
    seen: dict[str, Outcome] = field(default_factory=dict)
    order: list[str] = field(default_factory=list)  # The waits that got a result or a failure.
    awaited: set[str] = field(default_factory=set)
    late: set[str] = field(default_factory=set)  # The waits that began after the handler's end.
    committed: set[str] = field(default_factory=set)
    compensating: set[str] = field(default_factory=set)
    cleaning: set[str] = field(default_factory=set)
    paths: dict[str, str] = field(default_factory=dict)  # The side that it took of each patch.
    ending: str | None = None  # "returned", "failed", "cancelled", or an unexpected exception.

    @property
    def life(self):
        """It is equal for the runs that share their steps."""
        return self.fresh_starts, self.turn, self.piece


@dataclass(eq=False)
class Call:
    """One call of a function, or one run of a child."""

    run: Run
    work: Work
    key: str
    attempt: int
    compensating: frozenset[str]  # The compensations that its run had come to.
    behind: tuple[tuple[str, str], ...]  # The paths that its branch had entered.
    follows_cancel: bool  # Whether the cluster had accepted the user's cancel.
    known: frozenset[str]  # The results that its run had got.
    has_effect: bool = False
    result: str | None = None
    ending: str | None = None  # "returned", "error" or "refusal". None if it was interrupted.


@dataclass
class Ending:
    """The task when it had ended, or when the user stopped waiting."""

    status: str
    error: str
    warnings: list[str]
    descendants: dict[str, Ending | None] = field(default_factory=dict)  # By id. None if removed.

    @property
    def with_descendants(self):
        return [self, *filter(None, self.descendants.values())]


@dataclass
class Mend:
    """A retry by an operator."""

    child: str | None = None  # Set if it has retried only this one.
    others: frozenset[str] = frozenset()  # Then, all descendants that had a step.


@dataclass
class Ledger:
    replays: bool  # Whether the worker is served with `replay=True`.
    runs: list[Run] = field(default_factory=list)
    calls: list[Call] = field(default_factory=list)
    endings: list[Ending] = field(default_factory=list)  # The first, and one for each retry.
    mix_ups: list[str] = field(default_factory=list)  # The errors `steps_changed`.
    is_cancelled: bool = False
    cancelled_after: int | None = None  # The retries before the cluster accepted the cancel.
    fresh_starts: int = 0
    parents: dict[str, str | None] = field(default_factory=dict)  # By the id of a task.
    mends: list[Mend] = field(default_factory=list)  # One for each ending after the first.
    erased: dict[str, int] = field(default_factory=dict)  # By piece: the retries before that.
    bad_advice: list[str] = field(default_factory=list)  # The refusals of what was advised.
    verdicts: list[tuple[str, str]] = field(default_factory=list)  # Of a billing run's audits.
    forgotten: dict[str, int] = field(default_factory=dict)  # By key: the calls before that.
    lines: list[str] = field(default_factory=list)  # All events in their order, for people.


def grouped(items, key):
    groups = defaultdict(list)
    for each in items:
        groups[key(each)].append(each)
    return groups
