"""The exceptions that a wait for a step raises."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from typing import Any

from quorate.base.errors import QuorateError
from quorate.base.values.frozen_texts import StepFailure

# Where to start over. A step that stays would give the bank the key of a refunded charge again.
_FIRST_UNDONE = "the first step that was undone, or an earlier one that made any undone step's key"


class SavedError(QuorateError):
    """Each replay would raise this again, so a task that does not catch it is not retried."""

    _advice = ""

    def advise(self, start: str) -> None:
        """Note that only a retry from the step that *start* describes discards this error."""
        self._advice = StepFailure.advice(start)

    def advise_after_reaction(self, step: str = "", *, undoes: bool = False) -> None:
        """Note that the handler may have compensated for this error of *step*."""
        if undoes:
            self.advise(
                f"{_FIRST_UNDONE}. To try this compensation again first, use"
                " `quorate resume ID`, with `--past STEP` for each later one that has completed"
            )
            return
        self.advise(
            f"{_FIRST_UNDONE}. If nothing was undone, that could repeat a payment,"
            f" so go forward instead: `quorate resume ID --from {shlex.quote(step or 'STEP')}`,"
            " with `--past STEP` for each compensation that has completed"
        )


class StepFailed(SavedError):
    """A step did not complete. The attributes are the same on each replay.

    Attributes:
        step: the full name, such as `charge#1`.
        status: `failed` or `cancelled`.
        error: the message, such as `ValueError: no such card`, or None.
        exception_type: the class of the exception, such as `shop.Declined`, or None.
        attributes: the public attributes of that exception.
    """

    def __init__(
        self,
        step: str,
        status: str = "failed",
        error: str | None = None,
        exception_type: str | None = None,
        attributes: Mapping[str, Any] | None = None,
    ) -> None:
        super().__init__(StepFailure.message(step, status, error))
        self.step = step
        self.status = status
        self.error = error
        self.exception_type = exception_type
        self.attributes = dict(attributes or {})


class SignalTimeout(TimeoutError, SavedError):
    """No signal arrived in time."""


class InvalidSignal(SavedError, ValueError):
    """The data of a signal do not fit the annotation. The signal counts as read."""


def is_saved(error: BaseException) -> bool:
    """Whether *error* is a `SavedError`, or a group of nothing else."""
    if isinstance(error, BaseExceptionGroup):
        return all(map(is_saved, error.exceptions))
    # A library may raise an adapter's error anew, with the class that the adapter has extended.
    kind, cause = type(error), error.__cause__
    is_copy = isinstance(cause, kind) and type(cause).__name__ == kind.__name__
    return isinstance(error, SavedError) or (is_copy and isinstance(cause, SavedError))


def advice_for(error: BaseException | None) -> str:
    """What to append to the error of a task that has failed with *error*, or while handling it."""
    seen = set()  # An exception may be its own cause.
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        if isinstance(error, SavedError):
            return error._advice
        grouped = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
        error = next(iter(grouped), error.__cause__ or error.__context__)
    return ""


def related(error: BaseException) -> Iterator[BaseException]:
    """*error*, and all exceptions that led to it."""
    pending, seen = [error], {id(error)}
    for current in pending:  # The list grows.
        if isinstance(current, SavedError):
            continue  # The handler is compensating for it, so it says nothing about this function.
        yield current
        grouped = current.exceptions if isinstance(current, BaseExceptionGroup) else ()
        # Libraries also pass the cause as an argument, and raise outside the `except` block.
        for other in (current.__cause__, current.__context__, *grouped, *current.args):
            if isinstance(other, BaseException) and id(other) not in seen:
                seen.add(id(other))
                pending.append(other)
