"""The pattern of an error: its first line, with `…` instead of quoted text and words with digits.

So `no file 'a' for order 12` and `no file 'b' for order 7` have the same pattern. Bulk actions
select tasks by their pattern, so it must be the same on every node. That is why the regular
expressions are limited to ASCII: versions of Python differ in which other characters they know. A
change of the patterns needs a new state machine version (`versions.py`).
"""

from __future__ import annotations

import re
from functools import lru_cache

from quorate.cluster.state_machine.model import Task

PATTERN_CHARACTERS_MAX = 256
# The cost of finding one error's pattern. A simple comparison of one task costs 1.
PATTERN_WORK = 10
_LINE_CHARACTERS_MAX = 2_048
_BLANKS = " \t\r\n"
_DIGIT = re.compile(r"\d", re.ASCII)
# A quotation mark after a letter is an apostrophe, except in b'…'. Quoted text without a closing
# quote is assumed to continue on the next line.
_QUOTED = re.compile(
    r"""["'`](?:(?<![\w…].)|(?<=\bb.))(?:(?<=")[^"]*+"?|(?<=')[^']*+'?|(?<=`)[^`]*+`?)""",
    re.ASCII,
)
# A time, an address or a UUID counts as one word. The last `*` must not be possessive: early
# releases of Python 3.11 match possessive groups wrongly.
_WITH_DIGITS = re.compile(r"\b[a-zA-Z_]*+\d\w*+(?:-\w++|[.:,/+]++[a-zA-Z_]*+\d\w*+)*", re.ASCII)


def pattern_of(error: str | None) -> str:
    """The pattern of *error*; empty if there is no error.

    If *error* is a pattern already, the result is the same text.
    """
    return _pattern(first_line(error))


def has_pattern(task: Task, pattern: str) -> bool:
    """Whether the newest run of *task* has ended with an error of this *pattern*."""
    run = task.run
    return run is not None and run.error is not None and pattern_of(run.error) == pattern


def first_line(error: str | None) -> str:
    """The first line of *error* that is not blank, shortened."""
    if error is None:
        return ""
    return error.lstrip(_BLANKS)[:_LINE_CHARACTERS_MAX].partition("\n")[0].rstrip(_BLANKS)


@lru_cache(maxsize=1_024)
def _pattern(line: str) -> str:
    line = _QUOTED.sub("…", line)
    if _DIGIT.search(line):
        line = _WITH_DIGITS.sub("…", line)
    return line[:PATTERN_CHARACTERS_MAX].rstrip(_BLANKS)
