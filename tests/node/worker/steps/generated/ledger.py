"""What one generated workflow has done and seen, as its own code has reported it.

It imports nothing from Quorate, and knows nothing about saved steps.
"""

from __future__ import annotations

from dataclasses import dataclass, field

ATTEMPTS = 3  # The `max_attempts` of all handlers.


@dataclass(frozen=True)
class Work:
    """The arguments of a function or a child."""

    label: str
    turns: int = 0  # How many turns of the event loop it takes.
    errors: int = 0  # How many of its calls raise an ordinary exception.
    refusals: int = 0  # It gives up until the user has retried the workflow this often.
    hangs: bool = False
    attempts: int = ATTEMPTS
    opens: str | None = None  # The saga that must commit or compensate once this has begun.
    undoes: str | None = None  # The saga that this compensates.
    left: int = 0  # How many steps of that compensation follow.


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
    is_child: bool
    is_cut_off: bool = False
    has_own_error: bool = False
    has_transient_error: bool = False  # Whether the very next run is without that error.
    seen: dict[str, Outcome] = field(default_factory=dict)
    order: list[str] = field(default_factory=list)  # The waits that got a result or a failure.
    late: set[str] = field(default_factory=set)  # The waits that began after the handler's end.
    committed: set[str] = field(default_factory=set)
    compensating: set[str] = field(default_factory=set)
    ending: str | None = None  # "returned", "failed", "cancelled", or an unexpected exception.


@dataclass(eq=False)
class Call:
    """One call of a function, or one run of a child."""

    run: Run
    work: Work
    key: str
    attempt: int
    compensating: frozenset[str]  # The compensations that its run had come to.
    has_effect: bool = False
    result: str | None = None
    ending: str | None = None  # "returned", "error" or "refusal". None if it was interrupted.


@dataclass
class Ending:
    """The task when it had ended, or when the user stopped waiting."""

    status: str
    error: str
    warnings: list[str]


@dataclass
class Ledger:
    replays: bool  # Whether the worker is served with `replay=True`.
    runs: list[Run] = field(default_factory=list)
    calls: list[Call] = field(default_factory=list)
    endings: list[Ending] = field(default_factory=list)  # The first, and one for each retry.
    mix_ups: list[str] = field(default_factory=list)  # The errors `steps_changed`.
    is_cancelled: bool = False
    fresh_starts: int = 0
    lines: list[str] = field(default_factory=list)  # All events in their order, for people.
