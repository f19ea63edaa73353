"""Writes Markdown that looks the same on GitHub and in the site."""

import re
from collections.abc import Iterable, Sequence

ALIAS = "Another name of "  # The description of an alias begins so, and names the original.


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table, or nothing if there are no rows."""
    lines = [f"| {' | '.join(row)} |" for row in (head, ["---"] * len(head), *rows)]
    return "\n".join(lines) if lines[2:] else ""


def escaped(text: str) -> str:
    """Put a help text on one line. It is plain text, apart from what stands between backticks."""
    parts = " ".join(text.split()).split("`")
    parts[::2] = [
        re.sub(r"[][*|\\]|\b_|_\b", r"\\\g<0>", part).replace("<", "&lt;") for part in parts[::2]
    ]
    return "`".join(parts)


def names(each: Iterable[object]) -> str:
    """Return a list of names as code."""
    return ", ".join(f"`{name}`" for name in each)


def number(value: float) -> str:
    """Return a number with separators, and without a needless fraction."""
    return f"{value:,}".removesuffix(".0")


def size(value: float) -> str:
    """Return a number of bytes in the largest unit that divides it."""
    units = ("B", "KiB", "MiB", "GiB", "TiB", "PiB")
    power = max(each for each in range(len(units)) if value % 1024**each == 0)
    return f"{number(value // 1024**power)} {units[power]}"
