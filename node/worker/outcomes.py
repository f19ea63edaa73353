"""The outcomes of a task's attempts, and the error messages of failed attempts.

They are plain values: the worker's session reports them.
"""

from __future__ import annotations

from concurrent.futures import BrokenExecutor
from dataclasses import dataclass, field
from signal import SIGINT, SIGTERM
from subprocess import CalledProcessError
from typing import Any

from quorate.node.worker.context import GiveUp, NotStarted
from quorate.node.worker.exceptions import (
    Description,
    RaisedInProcess,
    describe,
    encodable,
    message_of,
    repr_of,
)

ERROR_CHARACTERS_MAX = 10_000
# The exit statuses after a stop signal, as `subprocess` reports them (-15) and as shells do (143).
_STOPPED = frozenset(status for number in (SIGTERM, SIGINT) for status in (-number, 128 + number))


@dataclass(slots=True)
class Completed:
    """The handler returned a result."""

    result: Any
    size: int = field(default=0, compare=False)  # In bytes; 0 for None and for integers.


@dataclass(frozen=True, slots=True)
class Failed:
    """The handler raised an exception or was stopped. *retry* allows another attempt.

    With *started* false, the task does not match this program, and another worker gets it.
    *interrupted* means that a stop signal ended a process that the handler needs.
    *exception* describes the handler's exception, if there is one.
    """

    error: str
    retry: bool = True
    started: bool = True
    interrupted: bool = False
    exception: Description | None = field(default=None, compare=False)


Outcome = Completed | Failed

STOPPED = Failed("stopped before it finished")


class HandlerExitedError(Exception):
    """A handler called `sys.exit` or raised KeyboardInterrupt. Only the task fails, not the worker.

    Asyncio tasks and callbacks that a handler creates are not covered: asyncio raises their
    SystemExit out of the event loop, which ends the worker.
    """


def exited(error: SystemExit | KeyboardInterrupt) -> HandlerExitedError:
    """Return the failure of a handler that raised *error*. Its `__cause__` is *error*."""
    how = (
        f"sys.exit({repr_of(error.code)})" if isinstance(error, SystemExit) else "KeyboardInterrupt"
    )
    failed = HandlerExitedError(how)
    failed.__cause__ = error
    return failed


class ProcessFailedError(Exception):
    """A handler's process died, or the handler in it raised an exception, named in the message."""

    def __init__(self, message: str, *, interrupted: bool = False) -> None:
        super().__init__(message)
        self.interrupted = interrupted


def failure(error: BaseException) -> Failed:
    """Convert *error* to a failure such as `ValueError: message`.

    GiveUp and ProcessFailedError are shown without their type.
    """
    is_bare = isinstance(error, GiveUp | ProcessFailedError)
    message = message_of(error)
    text = message if is_bare else f"{type(error).__name__}: {message}"
    if isinstance(error, NotStarted):
        return Failed(_bounded(text), started=False)
    # If the process died, the exception is the worker's own and explains nothing more.
    is_own = isinstance(error, ProcessFailedError) and not isinstance(
        error.__cause__, RaisedInProcess
    )
    return Failed(
        _bounded(text),
        retry=not isinstance(error, GiveUp),
        interrupted=_is_interruption(error),
        exception=None if is_own else describe(error),
    )


def unspeakable(error: Exception) -> Failed:
    """Return the failure for a result that cannot be sent. Another attempt would not help."""
    return Failed(_bounded(f"the result cannot be reported: {error}"), retry=False)


def _is_interruption(error: BaseException | None) -> bool:
    """Whether a stop signal to another process caused *error*.

    A service manager may send the signal to all processes of the worker's service.
    """
    while error is not None:
        match error:
            case ProcessFailedError():
                return error.interrupted
            case CalledProcessError():
                return is_stopped(error.returncode)
            case BrokenExecutor():  # Its message does not say how the process ended.
                return True
        error = error.__cause__ or error.__context__
    return False


def is_stopped(status: int) -> bool:
    """Whether a process with this exit status was ended by SIGTERM or SIGINT."""
    return status in _STOPPED


def _bounded(text: str) -> str:
    return encodable(text[:ERROR_CHARACTERS_MAX])
