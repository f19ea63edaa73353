"""Masks the parts of an error message that vary. `error_groups.py` builds on this.

The pattern of an error is its first line, with `…` replacing all quoted text and every word that
contains a digit. So `no file 'a' for order 12` and `no file 'b' for order 7` have the same pattern.
Bulk actions depend on patterns, so every node must compute the same pattern. The regular
expressions therefore use ASCII mode, because Python versions differ in which other characters count
as letters or digits. Any change to how patterns are computed needs a new state machine version
(`rule_versions.py`).
"""

from __future__ import annotations

import re
from functools import lru_cache

from quorate.cluster.state_machine.records.tasks import Task

LINE_CHARACTERS_MAX = 2_048
PATTERN_CHARACTERS_MAX = 256
# The cost of computing one error's pattern, relative to checking one task against a simple filter.
PATTERN_WORK = 10
# How many characters of the first line, and of the blanks before it, cost one such check.
_LINE_CHARACTERS_PER_CHECK = 16
_BLANKS_PER_CHECK = 128
_BLANKS = " \t\r\n"
_LEADING_BLANKS = re.compile(f"[{_BLANKS}]*")
_DIGIT = re.compile(r"\d", re.ASCII)
# A quotation mark directly after a letter is treated as an apostrophe and starts no quoted text,
# except in a bytes literal such as b'…'. Quoted text without a closing quote extends to the end of
# the line.
_QUOTED = re.compile(
    r"""["'`](?:(?<![\w…].)|(?<=\bb.))(?:(?<=")[^"]*+"?|(?<=')[^']*+'?|(?<=`)[^`]*+`?)""", re.ASCII
)
# A time, an address or a UUID counts as one word. The last `*` must not be possessive: early
# releases of Python 3.11 match possessive groups wrongly.
_WITH_DIGITS = re.compile(r"\b[a-zA-Z_]*+\d\w*+(?:-\w++|[.:,/+]++[a-zA-Z_]*+\d\w*+)*", re.ASCII)


def pattern_of(error: str | None) -> str:
    """The pattern of *error*; empty if there is no error.

    If *error* is already a pattern, it is returned unchanged.
    """
    return _pattern(first_line(error))


def first_line(error: str | None) -> str:
    """The first line of *error* that is not blank, truncated if it is very long."""
    if error is None:
        return ""
    start = _start_of(error)
    return error[start : start + LINE_CHARACTERS_MAX].partition("\n")[0].rstrip(_BLANKS)


def masked(line: str) -> str:
    """*line* with `…` in place of quoted text and of words with digits."""
    line = _QUOTED.sub("…", line)
    return _WITH_DIGITS.sub("…", line) if _DIGIT.search(line) else line


def shortened(line: str) -> str:
    """*line*, cut to the length of a pattern."""
    return line[:PATTERN_CHARACTERS_MAX].rstrip(_BLANKS)


def surcharge_of_pattern(task: Task) -> int:
    """What the pattern of this task's error costs beyond `PATTERN_WORK`, because it is long."""
    error = None if task.run is None else task.run.error
    if error is None or len(error) <= PATTERN_WORK * _LINE_CHARACTERS_PER_CHECK:
        return 0
    line_work = len(first_line(error)) // _LINE_CHARACTERS_PER_CHECK
    return max(0, line_work - PATTERN_WORK) + _start_of(error) // _BLANKS_PER_CHECK


def _start_of(error: str) -> int:
    blanks = _LEADING_BLANKS.match(error)
    assert blanks is not None, "the pattern matches an empty text"
    return blanks.end()


@lru_cache(maxsize=1_024)
def _pattern(line: str) -> str:
    return shortened(masked(line))
