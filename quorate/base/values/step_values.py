"""The values that describe the steps of a task, and their limits."""

from __future__ import annotations

from collections.abc import Callable
from enum import StrEnum
from typing import Final, NamedTuple

from quorate.base.values.rule_versions import (
    FIFTH_REPLAY_FROM,
    FOURTH_REPLAY_FROM,
    REPLAY_FROM,
    SIXTH_REPLAY_FROM,
    THIRD_REPLAY_FROM,
)

STEPS_MAX: Final = 20_000  # For each task.
STEPS_BYTES_MAX: Final = 16 << 20  # The names and outcomes of a task's steps.
# A stored body counts with this part of its size, so a worker loads at most 1 GiB for a task.
LARGE_DIVISOR: Final = 64
COPIES_BYTES_MAX: Final = 256 << 20  # In a worker, of the data of a run's unended functions.
ANCESTORS_MAX: Final = 32
BATCH_STEPS_MAX: Final = 1_000  # In one command, and on one page.
DEPENDENCIES_MAX: Final = 10_000
_NAMED_MAX: Final = 10  # The most steps that one message names.
SIGNAL_IDS_MAX: Final = 1_000  # A task remembers the ids of this many signals.
SETTLED_MAX: Final = 50  # The steps that one resume can settle in each way.
ANEW_MAX: Final = 1_000  # The children that the retries of a workflow can name to start anew.
PAUSING_ATTEMPTS: Final = 18  # Those of a step that pauses, with the default backoff.
WARNINGS_MAX: Final = 10  # For each task.
WARNING_CHARACTERS_MAX: Final = 1_000

# The versions of the rules by which workers replay. A workflow keeps its version until it restarts.
FIRST_REPLAY: Final = 1  # That of Quorate 0.3.0.
SECOND_REPLAY: Final = 2  # That of Quorate 0.4.0.
# With this version, the cluster treats a workflow differently in these ways:
# - The step of a child that a worker cancels stays open until the child has ended (`adding.py`).
# - If the workflow has a patch, a retry leaves a trace of each step that it discards
#   (`step_traces.py`).
# - A retry resumes children in place (`resuming.py`), and a function whose outcome is unknown keeps
#   its key.
THIRD_REPLAY: Final = 3  # That of Quorate 0.5.0 to 0.9.0.
# With this version, workers let a step keep its key through a resume that goes back: see
# `RETRIES_FROM`. A step that completes in spite of a cancel returns its result.
FOURTH_REPLAY: Final = 4  # That of Quorate 0.10.0.
# With this version, a run must make each saved step. So the trace of a step that a retry discards
# shows the digest of its inputs, and the count of read signals is dropped if a step opens again.
FIFTH_REPLAY: Final = 5  # That of Quorate 0.11.0.
# With this version, a step whose attempts nobody has stated pauses in place of failing.
SIXTH_REPLAY: Final = 6
NEWEST_REPLAY: Final = SIXTH_REPLAY

# Only the cluster adds steps with this name or these prefixes.
CANCEL: Final = "cancel"
RESUME: Final = "(resume)"  # What a paused child waits for. No step has this name.
SIGNAL_PREFIX: Final = "signal:"
DEPENDENCY_PREFIX: Final = "dependency:"

TIMER_PREFIX: Final = "timer:"  # Of a sleep that stands for a timeout in the handler's own code.
TIMEOUT_PREFIX: Final = "timeout:"  # Of a sleep that limits the wait for a signal.
BEGUN_PREFIX: Final = "begun:"  # Of what a retry leaves of a step that no run may pass by.
RAISED: Final = " was raised"  # Ends the cause of a failure that is the handler's own exception.
PATCH_PREFIX: Final = "patch:"  # Of the saved result of `context.patched`.
NOTE_PREFIX: Final = "note:"  # Of a step in which an adapter keeps a fact for later runs.
SKIPPED_PREFIX: Final = "skipped:"  # Such a step says that no run needs to wait for earlier ones.
REJECTION_PREFIX: Final = "invalid:"  # Of the step which saves that a signal's data do not fit.
# The key in `StepPage.discarded` for the resumes that have gone back. Its value is a part of each
# `step_key`. Followed by the name of a step, it has the earlier value that this step keeps.
RETRIES_FROM: Final = "from:"
GIVEN: Final = "(given)"  # The `code_version` of a step to which a person has given its result.
ACCEPTED: Final = "?"  # Ends the `inputs` of a step whose changed inputs a person has accepted.
KEY_SEPARATOR: Final = "~"  # Follows the id of the key in a keyed digest of inputs.


class StepKind(StrEnum):
    """What ends a step."""

    FUNCTION = "function"
    TASK = "task"  # A child or a dependency.
    SLEEP = "sleep"
    SIGNAL = "signal"
    CANCEL = "cancel"  # The request to cancel the task.


class StepStatus(StrEnum):
    """The status of a step. It changes at most once."""

    OPEN = "open"
    COMPLETED = "completed"
    FAILED = "failed"
    CANCELLED = "cancelled"


OPEN: Final = StepStatus.OPEN

# What a compensation reacts to.
AFTER_FAILURE: Final = "failure"  # A saved failure or a cancellation, which each replay sees too.
AFTER_EXCEPTION: Final = "exception"  # Anything else.
# In place of these: the step finishes like a compensation, but undoes nothing. The steps in
# `context.shielded` have this mark too.
CLEANUP: Final = "cleanup"


class StepCursor(NamedTuple):
    """A reader's place: after this many changes of a task's steps. It is valid on any node."""

    epoch: int = 0  # Increases when steps are discarded, and when a backup is restored.
    change: int = 0


class StepView(NamedTuple):
    """A copy of a step. Times are calendar time."""

    name: str
    kind: StepKind
    status: StepStatus
    added: int  # Sorts steps in the order in which they were added.
    position: int | None  # The order in which they ended, from 1.
    result: bytes | None
    content_type: str | None
    error: str | None
    exception: bytes | None  # As in `Fail`.
    task_id: str | None
    until_ms: int | None
    created_at_ms: int
    finished_at_ms: int | None
    code_version: str | None
    result_bytes: int | None = None  # The size of a large result, which is left out.
    inputs: str | None = None
    compensates: str | None = None
    failed_attempts: int = 0
    limits: tuple[tuple[str, int], ...] = ()  # Those that an open function waits for.
    starts_in_ms: int | None = None  # Set once the limits have admitted an attempt.
    is_message: bool = False
    pauses_after: int = 0  # For an open function that does not fail: the number of its attempts.
    is_paused: bool = False


class StepPage(NamedTuple):
    """The steps that were added or ended after a cursor, in the order of their last change."""

    queue: str
    status: str  # This field and the next two are the task's.
    progress: bytes | None
    progress_content_type: str | None
    steps: tuple[StepView, ...]
    more: bool
    after: StepCursor | None  # None: the page starts at the beginning, and replaces earlier pages.
    next: StepCursor
    restarts: int
    # How often each function step was discarded since the last restart. Only on the first page.
    discarded: tuple[tuple[str, int], ...]
    emitted: int = 0  # How many values the handler has emitted outside its steps since then.
    warnings: tuple[str, ...] = ()  # Only on the first page.
    seen: int | None = None  # The last position that any run is known to have reacted to.
    has_lost_worker: bool = False  # Whether a worker was lost since the task last made progress.
    # The name and the digest of each discarded step whose child waits. Only on the first page.
    resumable: tuple[tuple[str, str], ...] = ()
    unread: tuple[int, ...] = ()  # The `added` of the signals that are known to be unread.
    read: tuple[tuple[str, int], ...] = ()  # How many signals of each name are known to be read.
    lacks_space: bool = False  # As in `Lease`.


def newest_replay(rules: int) -> int:
    """The newest version of replays that a cluster with this version of the *rules* has."""
    if rules >= SIXTH_REPLAY_FROM:
        return SIXTH_REPLAY
    if rules >= FIFTH_REPLAY_FROM:
        return FIFTH_REPLAY
    if rules >= FOURTH_REPLAY_FROM:
        return FOURTH_REPLAY
    if rules >= THIRD_REPLAY_FROM:
        return THIRD_REPLAY
    return SECOND_REPLAY if rules >= REPLAY_FROM else FIRST_REPLAY


def base_of(name: str) -> str:
    """The name of a step without its number."""
    return name.rpartition("#")[0] or name


def signal_step(name: str, number: int) -> str:
    """The name of the step that stores a signal. The first signal of a *name* has the number 1."""
    return f"{SIGNAL_PREFIX}{name}#{number}"


def signal_key(name: str, signal_id: str) -> str:
    """The key in `Steps.signal_ids`. Rules before 11 have stored the id alone."""
    return f"\0{name}#{signal_id}"


def signal_id_of(key: str) -> str:
    """The id in a key of `Steps.signal_ids`."""
    return key.partition("#")[2] if key.startswith("\0") else key


def signal_of(step: str) -> tuple[str, int]:
    """The inverse of `signal_step`."""
    name, _, number = step.removeprefix(SIGNAL_PREFIX).rpartition("#")
    return name, int(number)


def format_names(names: list[str], show: Callable[[str], str] = repr) -> str:
    """List the first `_NAMED_MAX` of these step names, for a message."""
    more = f" and {len(names) - _NAMED_MAX:,} more" if len(names) > _NAMED_MAX else ""
    return ", ".join([show(name) for name in names[:_NAMED_MAX]]) + more
