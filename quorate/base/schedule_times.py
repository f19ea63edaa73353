"""Computes the times at which a schedule is due, from its cron expressions or its interval.

The state machine must not use this module, because its results depend on the host's time zone data.

When daylight saving time ends, one hour occurs twice. A schedule with a fixed minute and hour is
due only in the first of these two hours. If its minute or hour field begins with `*`, it is due in
both. When daylight saving time begins, one hour is skipped. A schedule with a fixed time in that
hour is due right after it. These are the rules of Debian's cron.

Nodes run this on their event loop. So the search for one due time passes whole months and whole
skipped hours in one step, and takes about a millisecond even if it finds nothing.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from datetime import MAXYEAR, datetime, timedelta
from functools import lru_cache
from heapq import merge
from itertools import count, takewhile
from zoneinfo import ZoneInfo

from quorate.base.cron import Cron, check_steps, parse
from quorate.base.values.timing import Timing

_MINUTE = timedelta(minutes=1)
_MINUTE_MS = 60_000
_DAY_MS = 86_400_000
_YEARS_MAX = 50  # How far ahead to search for a matching date.


def moments(timing: Timing, *, after_ms: int) -> Iterator[int]:
    """Yield the schedule's due times after *after_ms*, in order. There may be infinitely many.

    Raises:
        ValueError: this host does not know the time zone.
    """
    starts_at_ms, ends_at_ms = timing.starts_at_ms, timing.ends_at_ms
    if starts_at_ms is not None:
        after_ms = max(after_ms, starts_at_ms - 1)
    if timing.every_ms is None:
        zone = zone_of(timing.timezone)
        due_times = _distinct(merge(*(_of_cron(cron, zone, after_ms) for cron in timing.cron)))
    elif timing.counts_local_days:
        zone = zone_of(timing.timezone)
        due_times = _of_local_days(timing.every_ms, starts_at_ms, zone, after_ms)
    else:
        since_ms = starts_at_ms or 0
        passed = (after_ms - since_ms) // timing.every_ms
        due_times = count(since_ms + (passed + 1) * timing.every_ms, timing.every_ms)
    if ends_at_ms is None:
        return due_times
    return takewhile(lambda moment_ms: moment_ms <= ends_at_ms, due_times)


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
    if next(_of_cron(expression, zone_of("UTC"), 0), None) is None:
        raise ValueError("it matches no date")
    check_steps(expression)


def check_interval(every_ms: float, timezone: str) -> None:
    """Raise `ValueError` if the interval would ignore its time zone."""
    if timezone != "UTC" and every_ms % _DAY_MS:
        raise ValueError(
            "applies only to an interval of whole days: leave it out, or use a cron expression"
        )


def _of_local_days(
    every_ms: int, starts_at_ms: int | None, zone: ZoneInfo, after_ms: int
) -> Iterator[int]:
    """Yield the times of an interval of days: at the local time of its start, or at midnight."""
    try:
        first = datetime(1970, 1, 1, tzinfo=zone)
        if starts_at_ms is not None:
            first = datetime.fromtimestamp(starts_at_ms / 1000, zone)
        # Begin one interval early, because the zone's offset may have changed since the start.
        passed = max(0, (after_ms - round(first.timestamp() * 1000)) // every_ms - 1)
        for number in count(passed):
            # An addition keeps the local time, but forgets which of two equal hours it is in.
            local_time = first + timedelta(milliseconds=number * every_ms) if number else first
            if (moment_ms := round(local_time.timestamp() * 1000)) > after_ms:
                yield (after_ms := moment_ms)
    except (OverflowError, ValueError):  # Python's calendar ends with the year 9999.
        return


def _of_cron(expression: str, zone: ZoneInfo, after_ms: int) -> Iterator[int]:
    seconds = parse(expression).seconds
    minute = after_ms // _MINUTE_MS - 1  # Later seconds of the current minute may still match.
    while (following := _next_minute(expression, zone, minute)) is not None:
        minute = following
        for second in seconds:
            moment_ms = minute * _MINUTE_MS + second * 1_000
            if moment_ms > after_ms:
                yield moment_ms


@lru_cache(maxsize=16_384)  # Cached, because many schedules use the same expression.
def _next_minute(expression: str, zone: ZoneInfo, minute: int) -> int | None:
    """The next match after *minute*, in minutes since 1970; None if there is none for 50 years."""
    cron = parse(expression)
    try:
        now = datetime.fromtimestamp(minute * 60, zone)
        repeated = -_clock_change(now)
        if cron.is_fixed or not repeated:
            return _first_after(minute, _local_times(cron, now), fold=0)
        # When clocks are set back, some local times occur twice. Search both occurrences, and take
        # the earlier match.
        since = now - repeated
        matches = [_first_after(minute, _local_times(cron, since), fold=fold) for fold in (0, 1)]
        return min((match for match in matches if match is not None), default=None)
    except (OverflowError, ValueError):  # Python's calendar ends with the year 9999.
        return None


def _first_after(minute: int, local_times: Iterator[datetime], *, fold: int) -> int | None:
    for local_time in local_times:
        following = int(local_time.replace(fold=fold).timestamp()) // 60
        if following > minute:
            return following
    return None


def _local_times(cron: Cron, after: datetime) -> Iterator[datetime]:
    """Yield the local times at which *cron* is due, from the minute that follows *after*."""
    for hour in _hours(cron, after):
        minutes = cron.minutes
        if hour <= after:
            minutes = minutes[bisect_right(minutes, after.minute) :]
        ends = minutes[:1] + minutes[-1:]
        if not cron.is_fixed and all(_is_skipped(hour.replace(minute=end)) for end in ends):
            continue  # The clocks skip all of these minutes.
        for minute in minutes:
            local_time = hour.replace(minute=minute)
            while cron.is_fixed and _is_skipped(local_time):  # Due right after the skipped hour.
                local_time += _MINUTE
            if not _is_skipped(local_time):
                yield local_time


def _hours(cron: Cron, since: datetime) -> Iterator[datetime]:
    """Yield the start of each local hour that matches, from the one that contains *since*."""
    first = (since.year, since.month, since.day, since.hour)
    for year in range(since.year, min(since.year + _YEARS_MAX, MAXYEAR) + 1):
        for month in cron.months:
            if (year, month) < (since.year, since.month):
                continue
            for day in cron.days_in(year, month):
                if (year, month, day) < (since.year, since.month, since.day):
                    continue
                for hour in cron.hours:
                    if (year, month, day, hour) >= first:
                        yield datetime(year, month, day, hour, tzinfo=since.tzinfo)


def _is_skipped(local_time: datetime) -> bool:
    return _clock_change(local_time) > timedelta()


def _clock_change(local_time: datetime) -> timedelta:
    """How far the clocks go forward, if they skip *local_time* or (negative) repeat it; else 0."""
    before, after = local_time.replace(fold=0).utcoffset(), local_time.replace(fold=1).utcoffset()
    assert before is not None and after is not None, "local times have a time zone"  # noqa: PT018
    return after - before


def _distinct(due_times: Iterator[int]) -> Iterator[int]:
    """Yield each due time once, even if several cron expressions match it."""
    newest = None
    for moment_ms in due_times:
        if moment_ms != newest:
            yield moment_ms
        newest = moment_ms
