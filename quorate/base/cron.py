"""Reads cron expressions as Debian's cron does, with seconds, `L`, `#` and ranges that wrap.

This module knows no time zones and no clocks: `schedule_times.py` turns its results into times.
"""

from __future__ import annotations

import re
from calendar import monthrange
from collections.abc import Iterator
from functools import lru_cache
from typing import NamedTuple

_ALIASES = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_RANGE = re.compile(r"([^-/]+)-([^-/]+)(?:/(.*))?")
_LAST_DAY = re.compile(r"(lw?)(?:/0*[1-9][0-9]*)?")  # A step is allowed, and changes nothing.
_SUNDAY = 7  # Sunday is both 0 and 7.
_LAST = 0  # A weekday's place in its month is 1 to 5, or this value for "the last".


class _Field(NamedTuple):
    name: str
    least: int
    most: int
    names: tuple[str, ...] = ()  # The names of the values, from `least` on.

    def number(self, text: str) -> int:
        if text.lower() in self.names:
            return self.least + self.names.index(text.lower())
        if _is_number(text) and self.least <= int(text) <= self.most:
            return int(text)
        if text == "?":
            raise ValueError(f"write * instead of ? as the {self.name}")
        named = f" or from {self.names[0]} to {self.names[-1]}" if self.names else ""
        limits = f"from {self.least} to {self.most}{named}"
        raise ValueError(f"the {self.name} must be {limits}, not {text!r:.32}")

    def step(self, text: str | None) -> int:
        if text is None:
            return 1
        if _is_number(text) and int(text) > 0:
            return int(text)
        raise ValueError(f"the step of the {self.name} must be a number from 1, not {text!r:.32}")


_SECOND = _Field("second", 0, 59)
_MINUTE = _Field("minute", 0, 59)
_HOUR = _Field("hour", 0, 23)
_DAY = _Field("day", 1, 31)
_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_MONTH = _Field("month", 1, 12, _MONTHS)
_WEEKDAY = _Field("weekday", 0, _SUNDAY, ("sun", "mon", "tue", "wed", "thu", "fri", "sat"))
_FIELDS = (_SECOND, _MINUTE, _HOUR, _DAY, _MONTH, _WEEKDAY)


class Cron:
    """The values that an expression matches, each field in ascending order."""

    def __init__(self, expression: str) -> None:
        """Raises ValueError, with a message that says what to write, if *expression* is invalid."""
        texts = _split(without_wrapping(expression).lower())
        if len(texts) < len(_FIELDS):
            texts = ["0", *texts]  # The second may be left out.
        second, minute, hour, day, month, weekday = texts
        self.seconds = _numbers(_SECOND, second.split(","))
        self.minutes = _numbers(_MINUTE, minute.split(","))
        self.hours = _numbers(_HOUR, hour.split(","))
        self.months = _numbers(_MONTH, month.split(","))
        # Whether the hour and the minute are fixed. Such times are due once, even if clocks change.
        self.is_fixed = "*" not in (minute[0], hour[0])
        terms = {term: _LAST_DAY.fullmatch(term) for term in day.split(",")}
        self._days = _numbers(_DAY, [term for term, last in terms.items() if last is None])
        self._last_days = {last[1] for last in terms.values() if last is not None}
        self._weekdays = {pair for term in set(weekday.split(",")) for pair in _weekdays(term)}
        # Whether a date must match both the day and the weekday. Otherwise, either one is enough.
        self._needs_both = "*" in (day[0], weekday[0])
        self._days_by_shape: dict[tuple[int, int], list[int]] = {}

    def days_in(self, year: int, month: int) -> list[int]:
        """The days of a month that match the fields for the day and the weekday."""
        shape = monthrange(year, month)  # Months have only 28 shapes: first weekday and length.
        if shape not in self._days_by_shape:
            first_weekday, length = shape  # Python's week begins on Monday, and cron's on Sunday.
            self._days_by_shape[shape] = self._days_in((first_weekday + 1) % 7, length)
        return self._days_by_shape[shape]

    def _days_in(self, first_weekday: int, length: int) -> list[int]:
        by_day = {day for day in self._days if day <= length}
        if "l" in self._last_days:
            by_day.add(length)
        if "lw" in self._last_days:  # The last working day: go back from a Saturday or a Sunday.
            last_weekday = (first_weekday + length - 1) % 7
            by_day.add(length - {6: 1, 0: 2}.get(last_weekday, 0))
        by_weekday = set()
        for weekday, place in self._weekdays:
            first = 1 + (weekday - first_weekday) % 7
            day = first + 7 * ((length - first) // 7 if place == _LAST else place - 1)
            if day <= length:
                by_weekday.add(day)
        return sorted(by_day & by_weekday if self._needs_both else by_day | by_weekday)


@lru_cache(maxsize=1_024)
def parse(expression: str) -> Cron:
    """Read *expression*.

    Raises:
        ValueError: it is invalid. The message names the field, the value and the limits.
    """
    return Cron(expression)


def check_steps(expression: str) -> None:
    """Raise `ValueError` if a valid *expression* has a step beyond its field, such as `*/90`.

    `parse` accepts such steps, because stored schedules may have them.
    """
    texts = _split(expression)
    for field, text in zip(_FIELDS[-len(texts) :], texts, strict=True):
        if field is _DAY and text[0] == "*" and "," in text and texts[-1][0] != "*":
            continue  # In the idiom `*/100,1-7 * sun`, the star only makes both fields count.
        period = 7 if field is _WEEKDAY else field.most - field.least + 1
        for step in re.findall(r"/([0-9]+)", text):
            if int(step) > period:
                raise ValueError(
                    f"the step of the {field.name} must be at most {period}, not {step:.32}:"
                    " for a longer interval, use `every` instead of a cron expression"
                )


def without_wrapping(expression: str) -> str:
    """Return *expression* with each range that wraps split in two: `22-2` becomes `22-23,0-2`.

    Schedules are stored in this form. An expression without such ranges is returned unchanged.

    Raises:
        ValueError: the number of fields is wrong, or a range is invalid.
    """
    texts = _split(expression)
    unwrapped = [
        ",".join(_unwrapped(field, term) for term in text.split(","))
        for field, text in zip(_FIELDS[-len(texts) :], texts, strict=True)
    ]
    return expression if unwrapped == texts else " ".join(unwrapped)


def _split(expression: str) -> list[str]:
    name = expression.strip().lower()
    if name.startswith("@") and name not in _ALIASES:
        raise ValueError(f"the names are {', '.join(_ALIASES)}")
    texts = _ALIASES.get(name, expression).split()
    if len(texts) not in {len(_FIELDS) - 1, len(_FIELDS)}:
        raise ValueError(f"it has {len(texts)} fields")
    return texts


def _unwrapped(field: _Field, term: str) -> str:
    """Return *term*, split in two if it is a range that passes the end of its field."""
    match = _RANGE.fullmatch(term)
    if match is None:
        return term
    start_text, end_text, step_text = match.groups()
    first, last = field.number(start_text), _end(field, end_text)
    if first == 0 and end_text.lower() == "sun":  # `sun-sun` is one day, and not 0 to 7.
        field.step(step_text)  # Only to reject an invalid step.
        return start_text
    if first <= last:
        return term
    step = field.step(step_text)
    if field is _DAY and step > 1:
        raise ValueError(
            f"months differ in length, so the steps of {term!r:.32} cannot pass the end of one:"
            f" write two ranges, such as {first}-31/{step},1-{last}/{step}"
        )
    most = _SUNDAY - 1 if field is _WEEKDAY else field.most  # Count Sunday only once, as 0.
    period = most - field.least + 1
    values = range(first, last + period + 1, step)
    before_wrap = [value for value in values if value <= most]
    after_wrap = [value - period for value in values if value > most]
    parts = (before_wrap, after_wrap)
    names = () if _is_number(start_text) else field.names
    return ",".join(_format_range(part, step, names, field.least) for part in parts if part)


def _format_range(values: list[int], step: int, names: tuple[str, ...], least: int) -> str:
    first, last = (names[end - least] if names else str(end) for end in (values[0], values[-1]))
    if first == last:
        return first
    return f"{first}-{last}" if step == 1 else f"{first}-{last}/{step}"


def _end(field: _Field, text: str) -> int:
    """The end of a range. There, Sunday is the last day of the week."""
    return _SUNDAY if field is _WEEKDAY and text.lower() == "sun" else field.number(text)


def _numbers(field: _Field, terms: list[str]) -> list[int]:
    return sorted({number for term in set(terms) for number in _range(field, term)})


def _range(field: _Field, term: str) -> range:
    span, has_step, text = term.partition("/")
    step = field.step(text if has_step else None)
    if span == "*":
        return range(field.least, field.most + 1, step)
    start, has_end, end = span.partition("-")
    first = field.number(start)
    implied_last = field.most if has_step else first
    last = _end(field, end) if has_end else implied_last
    return range(first, last + 1, step)


def _weekdays(term: str) -> Iterator[tuple[int, int]]:
    """Yield each weekday of *term*, from 0 to 6, with each place that it may have in a month."""
    weekday, has_place, place = term.partition("#")
    if has_place:
        if not (_is_number(place) and 1 <= int(place) <= 5):
            raise ValueError(f"the number after # must be from 1 to 5, not {place!r:.32}")
        yield _WEEKDAY.number(weekday) % 7, int(place)
    elif term.endswith("l") and _is_number(term[:-1]):
        yield _WEEKDAY.number(term[:-1]) % 7, _LAST
    else:
        yield from ((day % 7, nth) for day in _range(_WEEKDAY, term) for nth in range(1, 6))


def _is_number(text: str) -> bool:
    return text.isascii() and text.isdigit()
