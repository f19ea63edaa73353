"""Computes the times at which a schedule is due, from its cron expressions or its interval.

The state machine must not use this module, because its results depend on the host's time zone data.

The cronsim library interprets the expressions as Debian's cron does. When daylight saving time
ends, one hour occurs twice. A schedule with a fixed minute and hour is due only in the first of
these two hours. If its minute or hour field begins with `*`, it is due in both. When daylight
saving time begins, one hour is skipped. A schedule with a fixed time in that hour is due right
after it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import datetime, timedelta, tzinfo
from functools import lru_cache
from heapq import merge
from itertools import count, takewhile
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from quorate.cluster.state_machine.schedules.records import Timing

_ALIASES = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
# Matches a range that ends on Sunday. cronsim would read "-sun" as "-0", so it is replaced by "-7".
_UNTIL_SUNDAY = re.compile(r"-sun\b", re.IGNORECASE)
_MINUTE_MS = 60_000
_YEARS_MAX = 50  # How far ahead to search for a matching date. cronsim has the same limit.


def moments(timing: Timing, *, after_ms: int) -> Iterator[int]:
    """Yield the schedule's due times after *after_ms*, in order. There may be infinitely many.

    Raises:
        ValueError: this host does not know the time zone.
    """
    starts_at_ms, ends_at_ms = timing.starts_at_ms, timing.ends_at_ms
    if starts_at_ms is not None:
        after_ms = max(after_ms, starts_at_ms - 1)
    if timing.every_ms is not None:
        since_ms = starts_at_ms or 0
        passed = (after_ms - since_ms) // timing.every_ms
        found: Iterator[int] = count(since_ms + (passed + 1) * timing.every_ms, timing.every_ms)
    else:
        zone = zone_of(timing.timezone)
        found = _distinct(merge(*(_of_cron(each, zone, after_ms) for each in timing.cron)))
    if ends_at_ms is None:
        return found
    return takewhile(lambda moment_ms: moment_ms <= ends_at_ms, found)


def zone_of(name: str) -> ZoneInfo:
    """The time zone with this name.

    Raises:
        ValueError: this host does not know it.
    """
    try:
        return ZoneInfo(name)
    except (ValueError, OSError, LookupError):  # OSError: the name is a directory, like `Europe`.
        raise ValueError(f"unknown time zone {name!r:.64}") from None


def check_cron(expression: str) -> None:
    """Check a cron expression.

    Raises:
        ValueError: it is invalid, or matches no date within 50 years.
    """
    _parse(expression)
    if next(_of_cron(expression, zone_of("UTC"), 0), None) is None:
        raise ValueError("it matches no date")


def _of_cron(expression: str, zone: ZoneInfo, after_ms: int) -> Iterator[int]:
    fields, seconds = _parse(expression)
    minute = after_ms // _MINUTE_MS - 1
    while (following := _next_minute(fields, zone, minute)) is not None:
        minute = following
        for second in seconds:
            moment_ms = minute * _MINUTE_MS + second * 1_000
            if moment_ms > after_ms:
                yield moment_ms


@lru_cache(maxsize=1_024)
def _parse(expression: str) -> tuple[str, tuple[int, ...]]:
    """Split *expression* into a five-field cron string and the seconds that it matches.

    The seconds are handled here, because cronsim applies the rules for repeated and skipped hours
    only to expressions with five fields.
    """
    written = _ALIASES.get(expression.strip().lower(), expression)
    written = _UNTIL_SUNDAY.sub("-7", written)
    try:
        seconds = CronSim(written, datetime(2000, 1, 1)).seconds  # noqa: DTZ001 - not used.
    except CronSimError as error:
        raise ValueError(str(error)) from None
    return " ".join(written.split()[-5:]), tuple(sorted(seconds))


@lru_cache(maxsize=16_384)  # Cached, because many schedules use the same expression.
def _next_minute(fields: str, zone: ZoneInfo, minute: int) -> int | None:
    """The next match after *minute*, in minutes since 1970; None if there is none for 50 years."""
    now = datetime.fromtimestamp(minute * 60, zone)
    minutes, hours, *_ = fields.split()
    try:
        if "*" in (minutes[0], hours[0]):
            return _next_shown(fields, now, minute)
        # During an hour that is repeated, cronsim may return a time that has already passed.
        for moment in CronSim(fields, now):
            following = int(moment.timestamp()) // 60
            if following > minute:
                return following
    except (OverflowError, ValueError):  # Python's calendar ends with the year 9999.
        pass
    return None


def _next_shown(fields: str, now: datetime, minute: int) -> int | None:
    """The next minute whose local time matches the cron *fields*.

    cronsim is called without a time zone, because with a time zone it misses matches after a
    daylight saving change of half an hour.
    """
    shown = now.replace(tzinfo=None)
    repeated = _offset(now, fold=0) - _offset(now, fold=1)
    if not repeated:
        return _first_shown(fields, shown, now.tzinfo, 0, minute)
    # When clocks are set back, some local times occur twice. Search both occurrences, and take the
    # earlier match.
    passes = (_first_shown(fields, shown - repeated, now.tzinfo, fold, minute) for fold in (0, 1))
    return min((each for each in passes if each is not None), default=None)


def _offset(moment: datetime, *, fold: int) -> timedelta:
    return moment.replace(fold=fold).utcoffset() or timedelta()


def _first_shown(
    fields: str, after: datetime, zone: tzinfo | None, fold: int, minute: int
) -> int | None:
    """Return the first minute after *minute* whose local time matches *fields*.

    The search starts at the local time *after*. *minute* and the result are in minutes since 1970.
    """
    for shown in CronSim(fields, after):
        # Limit the search, because every match might fall into an hour that daylight saving time
        # skips.
        if shown.year > after.year + _YEARS_MAX:
            break
        moment = shown.replace(tzinfo=zone, fold=fold)
        following = int(moment.timestamp()) // 60
        is_skipped = datetime.fromtimestamp(following * 60, zone).replace(tzinfo=None) != shown
        if following > minute and not is_skipped:
            return following
    return None


def _distinct(found: Iterator[int]) -> Iterator[int]:
    """Yield each due time once, even if several cron expressions match it."""
    newest = None
    for moment_ms in found:
        if moment_ms != newest:
            yield moment_ms
        newest = moment_ms
