"""Convert between Unix milliseconds and RFC 3339 times (§5.6). Reads no clock."""

from __future__ import annotations

import math
import re
from datetime import UTC, date, datetime, timedelta
from functools import lru_cache
from typing import Any, overload

PointInTime = datetime | date | str  # A time as callers give it; a string must be RFC 3339.
Duration = float | timedelta  # A duration as callers give it; a number is in seconds.

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
# `date +%z` and PostgreSQL write offsets as +0100 and +01, which only ISO 8601 allows.
_PATTERN = re.compile(
    r"\d{4}-\d\d-\d\d[Tt ]\d\d:\d\d:\d\d(?:\.\d{1,9})?(?:[Zz]|[+-]\d\d(?::?\d\d)?)", re.ASCII
)
_CALENDAR_END_MS = 253_402_300_799_999  # The end of the year 9999. RFC 3339 has no later times.


def parse(text: str, unit_us: int = 1_000) -> int | None:
    """The time in Unix milliseconds or another unit, or None if *text* is not a valid time.

    Leap seconds (:60) are not valid here.
    """
    if not _PATTERN.fullmatch(text):
        return None
    try:
        return (datetime.fromisoformat(text.upper()) - _EPOCH) // timedelta(microseconds=unit_us)
    except (ValueError, OverflowError):
        return None


def parse_day(text: str) -> int | None:
    """The start of a day such as 2030-01-31 in UTC, or None if *text* is not a day."""
    return parse(f"{text}T00:00:00Z")


def missing_part(text: str) -> str | None:
    """Return the date or time in *text* that is well-formed but impossible, or None.

    An example is 2030-02-30.
    """
    day, clock = text[:10], text[11:]
    if _PATTERN.fullmatch(f"{day}T00:00:00Z") and parse_day(day) is None:
        return day
    return clock if _PATTERN.fullmatch(text) and parse(text) is None else None


@overload
def format_ms(unix_ms: int) -> str: ...
@overload
def format_ms(unix_ms: None) -> None: ...
def format_ms(unix_ms: int | None) -> str | None:
    """Format *unix_ms* as a UTC timestamp with milliseconds. Return None for None.

    Times after the year 9999 are capped at the end of that year, because RFC 3339 cannot express
    them.
    """
    return None if unix_ms is None else _format_cached(unix_ms)


# Caching helps because all changes made by one log entry share a timestamp.
@lru_cache(maxsize=1024)
def _format_cached(unix_ms: int) -> str:
    moment = _EPOCH + timedelta(milliseconds=min(unix_ms, _CALENDAR_END_MS))
    return moment.replace(tzinfo=None).isoformat(timespec="milliseconds") + "Z"


def format_us(unix_us: int) -> str:
    """Format Unix microseconds as a UTC timestamp."""
    return (_EPOCH + timedelta(microseconds=unix_us)).isoformat()


def as_datetime(text: str | None) -> datetime | None:
    """Parse a time that a node or `datetime.isoformat` has written."""
    return None if text is None else datetime.fromisoformat(text)


def of_caller(moment: PointInTime) -> str:
    """Format *moment* as RFC 3339. A string is returned unchanged; the gateway validates it.

    Raises:
        ValueError: *moment* has no time zone.
    """
    if isinstance(moment, str):
        return moment
    if not isinstance(moment, datetime):
        return moment.isoformat()
    if moment.utcoffset() is None:
        raise ValueError(f"{moment!r} has no time zone: give it one, such as datetime.UTC")
    return moment.astimezone(UTC).isoformat()


def in_seconds(value: Any) -> Any:
    """A `timedelta` as a number of seconds. Everything else is passed on unchanged."""
    return value.total_seconds() if isinstance(value, timedelta) else value


def seconds_to_wait(name: str, duration: object) -> float:
    """The argument *name* of a call that waits, in seconds. A time in the past means no wait.

    Raises:
        TypeError, ValueError: it is no duration.
    """
    seconds = in_seconds(duration)
    if not hasattr(seconds, "__float__"):
        raise TypeError(f"{name} must be seconds or a timedelta, not {duration!r:.64}")
    if math.isnan(seconds):
        raise ValueError(f"{name} must be seconds or a timedelta, not nan")
    return max(0.0, float(seconds))
