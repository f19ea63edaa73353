"""Compare the due times of cron expressions with those from a second implementation.

The second implementation steps through a time zone's local time in half-hours, and applies the
rules of docs/reference/schedules.md to each half-hour. It shares no code with the first.
"""

from __future__ import annotations

import random
from calendar import day_abbr, month_abbr, monthrange
from collections.abc import Iterator
from datetime import date, datetime, timedelta
from functools import cache
from itertools import groupby, islice
from typing import NamedTuple
from zoneinfo import ZoneInfo

import pytest

from quorate.base.schedule_times import check_cron, moments
from quorate.base.values.timing import Timing

FIRST = datetime.fromisoformat("2027-01-01")
LAST = datetime.fromisoformat("2029-01-01")  # The period includes a leap day.
HALF_HOUR = timedelta(minutes=30)
MINUTE_MS = 60_000
COMPARED_MAX = 10  # How many due times are compared after each start time.

ZONES = [
    "Asia/Tokyo",  # without daylight saving
    "Europe/Berlin",
    "America/Santiago",  # southern hemisphere: skips or repeats the hour after midnight
    "America/St_Johns",  # three and a half hours behind UTC
    "Australia/Lord_Howe",  # the clock changes by half an hour
]

EXPRESSIONS = [
    # Steps, lists and ranges of minutes and hours.
    "* * * * *",
    "*/5 * * * *",
    "*/7 * * * *",
    "*/15 * * * *",
    "*/45 * * * *",
    "0 * * * *",
    "30 * * * *",
    "17 * * * *",
    "0,30 * * * *",
    "5-59/10 * * * *",
    "3/20 * * * *",
    "1-4,50-55,58 * * * *",
    "0 */2 * * *",
    "15 */3 * * *",
    "0 */5 * * *",
    "0 */6 * * *",
    "30 */12 * * *",
    "0 1-23/2 * * *",
    "0 0,12 * * *",
    "0 9-17 * * *",
    "*/10 2 * * *",
    "*/20 0-3 * * *",
    "* 1 * * *",
    "0-59/15 2 * * *",
    # Hours at which clocks change.
    "0 0 * * *",
    "30 0 * * *",
    "59 23 * * *",
    "0 1 * * *",
    "45 1 * * *",
    "0 2 * * *",
    "15 2 * * *",
    "30 2 * * *",
    "0 3 * * *",
    "5 0,1,2,3 * * *",
    # Weekdays.
    "0 9 * * mon-fri",
    "0 9 * * 1-5",
    "*/30 8-18 * * Mon-Fri",
    "0 4 * * 0",
    "0 4 * * 7",
    "0 4 * * SUN",
    "0 4 * * 6,7",
    "0 4 * * 5-7",
    "0 4 * * sat,sun",
    "0 4 * * fri-sun",
    "*/30 8-18 * * MON-SUN",
    "0 4 * * */2",
    "0 4 * * */7",
    "0 4 * * 1-6/2",
    "0 0 * * 5#1",
    "0 0 * * 2#2,4#4",
    "0 0 * * wed#5",
    "0 2 * * 0L",
    "0 0 * * 5L",
    # Days and months.
    "0 0 1 * *",
    "0 0 L * *",
    "0 0 LW * *",
    "0 0 15,L * *",
    "0 0 31 * *",
    "0 12 */2 * *",
    "30 3 1-7 * *",
    "0 0 1 */3 *",
    "0 0 1 jan,jul *",
    "0 6 1 Apr-Sep *",
    "0 0 29 2 *",
    "0 0 29 feb *",
    "0 0 30 4,6,9,11 *",
    "59 23 31 12 *",
    # Both a day of the month and a day of the week.
    "0 0 13 * 5",
    "0 9 1-7 * mon",
    "0 0 1,15 * 3",
    "0 0 L * fri",
    "0 0 */2 * mon",
    "0 0 1-7 * */2",
    "0 0 */100,1-7 * sun",
    "30 1 29 2 sun",
    # Seconds first.
    "0 * * * * *",
    "*/10 * * * * *",
    "*/30 59 23 * * *",
    "15 30 2 * * *",
    "5,55 0 */6 * * *",
    "0 0 9 * * mon-fri",
    "59 59 23 L * *",
    # Aliases such as `@hourly`, and unusual spacing.
    "@hourly",
    "@daily",
    "@midnight",
    "@weekly",
    "@monthly",
    "@yearly",
    "@annually",
    "  0   5\t* *  *  ",
]


class HalfHour(NamedTuple):
    """Half an hour of real time, and what a clock shows at its start."""

    minute: int  # counted from 1970
    shown: datetime
    is_repeated: bool
    skipped: list[datetime]  # The half-hours that a clock change skipped just before this one.

    @property
    def ends_ms(self) -> int:
        return (self.minute + 30) * MINUTE_MS


class Expression(NamedTuple):
    seconds: list[int]
    minutes: list[int]
    hours: frozenset[int]
    months: frozenset[int]
    day: str
    weekday: str
    # If true, the schedule runs twice in a repeated hour, and not at all for a skipped hour.
    runs_by_the_clock: bool

    def matches(self, day: date) -> bool:
        if day.month not in self.months:
            return False
        found = (matches_day(self.day, day), matches_weekday(self.weekday, day))
        is_each_given = self.day[0] != "*" and self.weekday[0] != "*"
        return any(found) if is_each_given else all(found)


NICKNAMES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
NAMES = {name.lower(): number for number, name in enumerate(month_abbr) if name}
NAMES |= {name.lower(): number for number, name in enumerate(day_abbr, start=1)}
NAMES["sun"] = 0


@cache
def read(expression: str) -> Expression:
    fields = NICKNAMES.get(expression, expression).lower().split()
    second, minute, hour, day, month, weekday = ["0", *fields][-6:]
    return Expression(
        sorted(numbers(second, 0, 59)),
        sorted(numbers(minute, 0, 59)),
        numbers(hour, 0, 23),
        numbers(month, 1, 12),
        day,
        weekday,
        runs_by_the_clock="*" in (minute[0], hour[0]),
    )


@cache
def numbers(field: str, low: int, high: int) -> frozenset[int]:
    """All numbers that a cron field matches. The field must not contain `L` or `#`."""
    found: set[int] = set()
    for part in field.split(","):
        span, _, step = part.partition("/")
        first, _, last = span.partition("-")
        last = "7" if last == "sun" else last  # As the end of a range, Sunday is the last day.
        first, last = (NAMES.get(each, each) for each in (first, last))
        if first == "*":
            first, last = low, high
        found.update(range(int(first), int(last or (high if step else first)) + 1, int(step or 1)))
    return frozenset(found)


def matches_day(field: str, day: date) -> bool:
    if field == "*":
        return True
    last = monthrange(day.year, day.month)[1]
    working_days = (each for each in range(last, 0, -1) if day.replace(day=each).weekday() < 5)
    special = {"l": last, "lw": next(working_days)}
    return any(
        day.day == special[part] if part in special else day.day in numbers(part, 1, 31)
        for part in field.split(",")
    )


def matches_weekday(field: str, day: date) -> bool:
    if field == "*":
        return True
    today = {day.isoweekday(), day.isoweekday() % 7}  # Sunday is 0 and 7.
    is_last = day.day + 7 > monthrange(day.year, day.month)[1]
    for part in field.split(","):
        name, _, place = part.partition("#")
        if place and int(place) != (day.day + 6) // 7:
            continue
        if name.endswith("l"):
            if not is_last:
                continue
            name = name[:-1]
        if today & numbers(name, 0, 7):
            return True
    return False


@cache
def clock(zone: str) -> list[HalfHour]:
    """Every half-hour from `FIRST` to `LAST`, with its local time in *zone*."""
    place = ZoneInfo(zone)
    minute = int(FIRST.replace(tzinfo=place).timestamp()) // 60
    found: list[HalfHour] = []
    follows = FIRST  # What the clock shows next unless it is changed.
    newest = FIRST - HALF_HOUR
    while follows < LAST:
        shown = datetime.fromtimestamp(minute * 60, place).replace(tzinfo=None, fold=0)
        skipped = []
        while follows < shown:
            skipped.append(follows)
            follows += HALF_HOUR
        found.append(HalfHour(minute, shown, shown <= newest, skipped))
        newest = max(newest, shown)
        follows = shown + HALF_HOUR
        minute += 30
    return found


@cache
def days(zone: str) -> dict[date, list[HalfHour]]:
    return {day: list(found) for day, found in groupby(clock(zone), lambda h: h.shown.date())}


@cache
def matching_days(expression: str) -> frozenset[date]:
    every_day = (FIRST.date() + timedelta(days=n) for n in range((LAST - FIRST).days))
    return frozenset(filter(read(expression).matches, every_day))


def walk(expression: str, zone: str, after_ms: int) -> Iterator[int]:
    """Yield the due times after *after_ms*, by checking every half-hour of each matching day."""
    fields = read(expression)
    matching = matching_days(expression)
    for day, half_hours in days(zone).items():
        if day not in matching or half_hours[-1].ends_ms <= after_ms:
            continue
        for half_hour in half_hours:
            for minute in minutes(fields, half_hour):
                for second in fields.seconds:
                    moment_ms = minute * MINUTE_MS + second * 1_000
                    if moment_ms > after_ms:
                        yield moment_ms


def minutes(fields: Expression, half_hour: HalfHour) -> list[int]:
    """The minutes in this half-hour that are due, if its day matches."""

    def due(shown: datetime) -> list[int]:
        if shown.hour not in fields.hours:
            return []
        return [m - shown.minute for m in fields.minutes if 0 <= m - shown.minute < 30]

    found = due(half_hour.shown)
    if half_hour.is_repeated and not fields.runs_by_the_clock:
        found = []
    if half_hour.skipped and not fields.runs_by_the_clock:
        is_late = any(due(shown) for shown in half_hour.skipped)
        found = sorted({*found, 0} if is_late else found)
    return [half_hour.minute + minute for minute in found]


@cache
def changes(zone: str) -> list[list[int]]:
    """The minutes at which the clock goes forward, and those at which it repeats a time."""
    forward = [each.minute for each in clock(zone) if each.skipped]
    back = [each.minute for each in clock(zone) if each.is_repeated]
    return [found for found in (forward, back) if found]


def starts(zone: str, seed: str) -> list[int]:
    """Start times to test: the earliest, one near each kind of clock change, and a random one."""
    chance = random.Random(seed)
    half_hours = clock(zone)
    near = [chance.choice(found) + chance.randrange(-180, 90) for found in changes(zone)]
    anywhere = chance.choice(half_hours[:-1]).minute + chance.randrange(30)
    beginning_ms = half_hours[0].minute * MINUTE_MS - 1
    return [beginning_ms, *(minute * MINUTE_MS for minute in (*near, anywhere))]


@pytest.mark.slow
@pytest.mark.parametrize("expression", EXPRESSIONS)
def test_moments_are_those_of_the_documented_rules(expression: str) -> None:
    check_cron(expression)

    for zone in ZONES:
        for after_ms in starts(zone, f"{expression} {zone}"):
            expected = list(islice(walk(expression, zone, after_ms), COMPARED_MAX))
            timing = Timing((expression,), None, zone)
            found = list(islice(moments(timing, after_ms=after_ms), len(expected)))

            assert written(found, zone) == written(expected, zone)


def written(found_ms: list[int], zone: str) -> list[str]:
    return [f"{datetime.fromtimestamp(each / 1_000, ZoneInfo(zone))} {zone}" for each in found_ms]
