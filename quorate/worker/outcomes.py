"""The outcomes of a task's attempts, and the error messages of failed attempts.

This module only defines the values. The worker's session sends them to the cluster.
"""

from __future__ import annotations

from concurrent.futures import BrokenExecutor
from dataclasses import dataclass, field, replace
from signal import SIGINT, SIGTERM
from subprocess import CalledProcessError
from typing import Any, Literal

from quorate.base.system.signals import STATUS_CONTROL_C_EXIT
from quorate.base.values.frozen_texts import REJECTED, ChosenRetry
from quorate.worker.context import GiveUp, NotStarted, is_mistake
from quorate.worker.exceptions import (
    Description,
    RaisedInProcess,
    describe,
    encodable,
    message_of,
)
from quorate.worker.other_verbs import advice_for_attribute
from quorate.worker.outcome_options import is_unlisted
from quorate.worker.retry import Retry
from quorate.worker.steps.errors import advice_for, is_saved

ERROR_CHARACTERS_MAX = 10_000
PAUSED = ", and pauses until `quorate resume {}`"  # For the log, with the task's id.
_UNLISTED = " (not retried: it is not in retry_on)"
# The exit statuses of a process that SIGTERM or SIGINT ended, both in the form of `subprocess`
# (such as -15) and in the form of shells (such as 143).
_STOPPED = frozenset(status for number in (SIGTERM, SIGINT) for status in (-number, 128 + number))
_STOPPED |= {STATUS_CONTROL_C_EXIT}
_AFTER_SIGNAL = 255  # ffmpeg catches the signal, and exits with this status.
# If a signal ends a handler's process, the worker waits this long before it reports the task or the
# step as failed. If the worker itself gets a stop signal in that time, it returns the task to its
# queue instead.
STOP_SIGNAL_SECONDS = 1.0


@dataclass(slots=True)
class Completed:
    """The handler returned a result."""

    result: Any
    # The result's serialized size in bytes; 0 for None and for integers.
    size: int = field(default=0, compare=False)
    unset: str | None = None  # Names the unset fields of its models: see `Annotation.unset_text`.
    upload: str | None = None  # Replaces a large result, once that is in the cluster.
    read: dict[str, int] | None = None  # If the task has messages: the signals read, by name.


@dataclass(frozen=True, slots=True)
class Failed:
    """The handler raised an exception or was stopped. *retry* allows another attempt.

    If *started* is false, the handler did not run because the task does not match this worker's
    code, and another worker gets the task. *interrupted* means that SIGTERM or SIGINT ended the
    handler's process or one of its child processes. *exception* describes the handler's exception,
    if there is one. *choice* has the options of the `Retry` that the handler raised, if any.
    """

    error: str
    retry: bool = True
    started: bool = True
    interrupted: bool = False
    exception: Description | None = field(default=None, compare=False)
    choice: dict[str, Any] | None = None
    is_returned: bool = False  # Whether to give the task back, as if it had never been leased.
    cause: dict[str, Any] | None = None  # The fields for `fail` that blame a workflow's functions.
    is_mistake: bool = False  # Without `retry`: the worker has found a bug, so a child pauses.

    @property
    def is_snooze(self) -> bool:
        """Whether the handler asked to run again, and the run is no failure."""
        return self.choice is not None and "counts" in self.choice

    def pauses(self, *, is_last_attempt: bool) -> bool:
        """Whether a child that may pause does so after this failure."""
        return self.is_mistake or (self.retry and is_last_attempt)


@dataclass(frozen=True, slots=True)
class Suspended:
    """A run with steps has ended, and the task goes on in another run."""

    call: Literal["suspend", "restart"]
    fields: dict[str, Any]


Outcome = Completed | Failed | Suspended

STOPPED = Failed("stopped before it finished")
# The cluster would retry a cancelled task with steps that is only `STOPPED`.
CANCELLED = Failed(STOPPED.error, choice={"cancelled": True})
TIMED_OUT = Failed("timeout", cause={"crashed": True})


class HandlerExitedError(Exception):
    """A handler called `sys.exit` or raised KeyboardInterrupt. Only the task fails, not the worker.

    This does not apply to a SystemExit in an asyncio task or callback that the handler creates.
    Asyncio raises such a SystemExit out of the event loop, which ends the worker.
    """


class HandlerCancelledError(Exception):
    """An async handler raised `CancelledError`, although the worker had not stopped it.

    This happens, for example, if it awaits an asyncio task that something else has cancelled.
    """


def exited(error: SystemExit | KeyboardInterrupt) -> HandlerExitedError:
    """Return the failure of a handler that raised *error*. Its `__cause__` is *error*."""
    how = "KeyboardInterrupt"
    if isinstance(error, SystemExit):  # As in Python's own message, an object is not shown by repr.
        is_simple = error.code is None or type(error.code) is str
        how = f"sys.exit({repr(error.code) if is_simple else message_of(error)})"
    failed = HandlerExitedError(how)
    failed.__cause__ = error
    return failed


class ProcessFailedError(Exception):
    """A handler's process died, or the handler raised an error there. The message says which."""

    def __init__(self, message: str, *, interrupted: bool = False) -> None:
        super().__init__(message)
        self.interrupted = interrupted


class GivenBack(NotStarted):
    """The task returns to its queue at once, for example if no process was ready for it in time."""

    def __init__(self, message: str, *, has_started: bool = True) -> None:
        super().__init__(message)
        self.has_started = has_started


class UnreportableError(GiveUp):
    """The handler's result cannot be sent. Another attempt would not help."""

    _is_mistake = True

    def __init__(self, reason: Exception | str) -> None:
        super().__init__(f"the result cannot be reported: {str(reason) or repr(reason)}")


def failure(error: BaseException, *, advises: bool = False) -> Failed:
    """Convert *error* to a failure such as `ValueError: message`.

    GiveUp and ProcessFailedError are shown without their type. With *advises*, the text also
    says how to retry a workflow whose failure is saved.
    """
    if isinstance(error, Retry):
        return _failure_from_retry(error)
    is_bare = isinstance(error, GiveUp | ProcessFailedError)
    message = message_of(error)
    text = message if is_bare else f"{type(error).__name__}: {message}"
    if isinstance(error, BaseExceptionGroup) and is_saved(error):
        text += f": {failure(error.exceptions[0]).error}"  # A group's own message names no step.
    if isinstance(error, GivenBack):
        return Failed(_truncated(text), started=error.has_started, is_returned=True)
    if isinstance(error, NotStarted):
        return Failed(_truncated(text), started=False)
    if isinstance(error, UnreportableError):
        return Failed(_truncated(text), retry=False, is_mistake=True)
    # If the handler's process died, the worker itself raised *error*. Its traceback would say
    # nothing about the cause, so it is left out.
    is_forwarded = isinstance(error.__cause__, RaisedInProcess)
    is_crash = isinstance(error, ProcessFailedError) and not is_forwarded
    is_final = isinstance(error, GiveUp) or is_saved(error)
    text += advice_for_attribute(error)
    if is_unlisted(error) and not (is_final or is_interruption(error, is_certain=True)):
        is_final = True
        text = text[: ERROR_CHARACTERS_MAX - len(_UNLISTED)] + _UNLISTED
    return Failed(
        _truncated(text + advice_for(error) if advises and is_final else text),
        retry=not is_final,
        interrupted=is_interruption(error),
        exception=None if is_crash else describe(error),
        is_mistake=is_mistake(error),
    )


def _failure_from_retry(retry: Retry) -> Failed:
    reason, cause = message_of(retry), retry.__cause__
    if isinstance(cause, RaisedInProcess):  # The handler's process has written the whole error.
        return Failed(reason, exception=cause.description, choice=retry.choice)
    if not reason and cause is not None:
        reason = f"{type(cause).__name__}: {message_of(cause)}"
    if not retry.counts:
        return Failed(_truncated(reason), choice=retry.choice)
    text = ChosenRetry.message(reason)
    return Failed(_truncated(text), exception=describe(retry), choice=retry.choice)


def without_pause(outcome: Outcome | None, code: object) -> Failed | None:
    """The same `Retry` without its `pause`, if the cluster's *code* has refused only that."""
    if not isinstance(outcome, Failed) or not outcome.choice or "pause" not in outcome.choice:
        return None
    if code not in ("limit_unused", "limit_unknown"):
        return None
    rest = {name: value for name, value in outcome.choice.items() if name != "pause"}
    return replace(outcome, choice=rest)


def unsuspended(detail: str) -> Failed:
    """What to report if the cluster has refused to suspend or restart a task."""
    return Failed(REJECTED.message(detail), retry=False, is_mistake=True)


def is_interruption(error: BaseException, *, is_certain: bool = False) -> bool:
    """Whether *error* was raised because SIGTERM or SIGINT ended a child process.

    A service manager may send the signal to all processes of the worker's service. Without
    *is_certain*, the exit status 255 counts too, although programs also use it for other errors.
    """
    chain, seen = [error], {id(error)}  # An exception may be its own cause.
    for current in chain:  # The list grows. The first error about a process decides.
        match current:
            case ProcessFailedError():
                return current.interrupted
            case CalledProcessError():
                is_likely = current.returncode == _AFTER_SIGNAL and not is_certain
                return is_likely or is_stopped(current.returncode)
            # This error does not say how the process ended, so assume a signal.
            case BrokenExecutor():
                return True
        grouped = current.exceptions if isinstance(current, BaseExceptionGroup) else ()
        for other in (*grouped, current.__cause__ or current.__context__):
            if other is not None and id(other) not in seen:
                seen.add(id(other))
                chain.append(other)
    return False


def is_stopped(status: int) -> bool:
    """Whether a process with this exit status was ended by SIGTERM or SIGINT."""
    return status in _STOPPED


def _truncated(text: str) -> str:
    return encodable(text[:ERROR_CHARACTERS_MAX])
