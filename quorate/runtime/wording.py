"""Counts and durations as messages show them. Programs must not parse these texts."""

from __future__ import annotations

_UNITS = (("days", 86_400_000), ("h", 3_600_000), ("min", 60_000))


def format_count(count: int, one: str, many: str | None = None) -> str:
    """Such as `1 task` or `1,200 tasks`. Give *many* if the plural is not *one* with an `s`."""
    return f"{count:,} {one if count == 1 else many or f'{one}s'}"


def format_ms(ms: float, *, with_tenths: bool = False) -> str:
    """A duration in the largest unit that it has two of, such as `90 s` or `3 days`."""
    for unit, unit_ms in _UNITS:
        if ms >= 2 * unit_ms:
            return f"{ms / unit_ms:,.1f} {unit}" if with_tenths else f"{ms // unit_ms:,.0f} {unit}"
    return f"{format_number(ms / 1000)} s" if ms >= 1000 else f"{ms:.0f} ms"


def format_number(value: float) -> str:
    """A whole number, or two digits of a number below 10."""
    return f"{value:,.0f}" if value >= 10 else f"{value:.2g}"
