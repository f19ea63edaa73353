"""Turns an age such as `7d` into a time, for filters. It is the only part of them with a clock."""

from __future__ import annotations

import re
import time
from datetime import timedelta

PATTERN = r"^(\d{1,9}(?:\.\d{1,9})?)([smhd])$"
_UNIT_SECONDS = {"s": 1, "m": 60, "h": 3_600, "d": 86_400}


def time_ms(age: object) -> int | None:
    """The Unix time that was *age* ago, but not before 1970. None if *age* is no age.

    Raises:
        ValueError: it is negative.
    """
    if isinstance(age, timedelta):
        seconds = age.total_seconds()
    elif isinstance(age, str) and (match := re.fullmatch(PATTERN, age, re.ASCII)):
        seconds = float(match[1]) * _UNIT_SECONDS[match[2]]
    else:
        return None
    if seconds < 0:
        raise ValueError(f"the age {age} is negative: timedelta(days=7) means seven days ago")
    return max(0, round((time.time() - seconds) * 1_000))
