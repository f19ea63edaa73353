"""`Retry`: the exception with which a handler chooses when its task runs again.

It only checks and holds the choice. The worker reports it, and the cluster carries it out.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, Protocol

from quorate.protocol.validation import field_types
from quorate.protocol.wire import timestamps

SECONDS_MAX = 315_360_000  # Ten years, as for all durations of a task.
RETRY_AFTER_SECONDS_MAX = 86_400

_check_name = field_types.name()


class NamedLimit(Protocol):
    """A limit, such as `quorate.Limit`."""

    @property
    def name(self) -> str: ...


class Retry(Exception):
    """Raise this in a handler to run the task again at a time of your choice.

    Attributes:
        after: the delay in seconds, or None for the task's `backoff`.
        counts: whether the run uses an attempt.
        pause: the name of the limit to pause, or None.

    Examples:
        ```python
        @task
        def call_partner(context: Context) -> None:
            if context.attempt == 1:
                raise Retry("the partner is busy", after=30)
        ```
    """

    # A subclass may not call `__init__`.
    after: float | None = None
    counts = True
    pause: str | None = None

    def __init__(
        self,
        reason: str = "",
        *,
        after: float | timedelta | datetime | None = None,
        headers: Mapping[str, str] | None = None,
        counts: bool = True,
        pause: str | NamedLimit | None = None,
    ) -> None:
        """Choose the retry.

        Args:
            reason: shown with the task. By default, the exception after `from` is.
            after: seconds, a duration, or a time with a time zone. A past time means now.
            headers: those of an HTTP response. If they have a valid `Retry-After`, in seconds or
                as a date, it replaces *after*. It can ask for a day at most.
            counts: if false, the run uses no attempt and is no failure. Only the task's `ttl` then
                limits how often it runs.
            pause: a limit of the task or the step. Nothing starts under it until the delay is over.
                A limit that is per tenant is paused only for this task's tenant.

        Raises:
            TypeError, ValueError: an argument is invalid.
        """
        if not isinstance(reason, str):
            raise TypeError(
                f"the reason of Retry must be a string, not {reason!r}: give a delay as after=…,"
                " and an exception with `from`"
            )
        if not isinstance(counts, bool):
            raise TypeError(f"counts of Retry must be True or False, not {counts!r}")
        if headers is not None and not hasattr(headers, "items"):
            raise TypeError(
                "headers of Retry must be a mapping, such as response.headers, not"
                f" {type(headers).__name__}"
            )
        super().__init__(reason)
        self.after = None if after is None else _seconds(after)
        if headers is not None and (asked := retry_after_seconds(headers)) is not None:
            self.after = _seconds(asked)
        self.counts = counts
        self.pause = None if pause is None else _name_of(pause)

    @property
    def choice(self) -> dict[str, Any]:
        """The fields for the call `fail`, without those that have their defaults."""
        counts = None if self.counts else False
        fields = {"retry_after": self.after, "counts": counts, "pause": self.pause}
        return {name: value for name, value in fields.items() if value is not None}

    @classmethod
    def of_choice(cls, reason: str, choice: dict[str, Any]) -> Retry:
        """The inverse of `choice`."""
        after, counts = choice.get("retry_after"), choice.get("counts", True)
        return cls(reason, after=after, counts=counts, pause=choice.get("pause"))


def retry_after_seconds(headers: Mapping[str, str]) -> float | None:
    """What `Retry-After` asks for (RFC 9110, §10.2.3). A date counts by the server's clock."""
    # In reverse, so that the first of repeated headers counts.
    values = {name.lower(): str(value).strip() for name, value in reversed([*headers.items()])}
    text = values.get("retry-after", "")
    if text.replace(".", "", 1).isdecimal():  # Some servers send fractions.
        return min(float(text), RETRY_AFTER_SECONDS_MAX)
    if (until := _unix_seconds(text)) is None:
        return None
    now = _unix_seconds(values.get("date", "")) or datetime.now(UTC).timestamp()
    return min(until - now, RETRY_AFTER_SECONDS_MAX)


def _unix_seconds(date: str) -> float | None:
    from email.utils import mktime_tz, parsedate_tz  # noqa: PLC0415 - Few programs need it.

    with contextlib.suppress(ValueError, OverflowError, IndexError):
        if parsed := parsedate_tz(date):
            return float(mktime_tz(parsed))
    return None


def _seconds(after: object) -> float:
    delay = after
    if isinstance(after, datetime):
        timestamps.of_caller(after)  # This refuses a time without a time zone.
        delay = after - datetime.now(UTC)
    seconds = timestamps.in_seconds(delay)
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        raise TypeError(
            f"after of Retry must be a number of seconds, a timedelta or a datetime, not {after!r}"
        )
    if not seconds <= SECONDS_MAX:  # This is true for NaN too.
        raise ValueError(
            f"after of Retry must be at most {SECONDS_MAX:,} seconds from now, not {after!r}"
        )
    return float(max(seconds, 0))


def _name_of(limit: object) -> str:
    try:
        return _check_name(getattr(limit, "name", limit))
    except field_types.Invalid as error:
        raise ValueError(
            f"pause of Retry must be a Limit or its name, which {error.errors[0][1]}"
        ) from None
