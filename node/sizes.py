"""Reads a number of bytes as people write it."""

from __future__ import annotations

import re
from fractions import Fraction

EXAMPLES = "such as 500MB or 10GiB"
_PREFIXES = "kmgtp"
_SIZE = re.compile(rf"(\d{{1,20}}(?:\.\d{{1,20}})?) ?(?:([{_PREFIXES}])(i?))?b?")


def parse_size(text: str) -> int | None:
    """Read `1048576`, `10GB` (powers of 1,000) or `1.5GiB` (of 1,024). None if it is no size.

    As in Kubernetes, the `B` may be left out.
    """
    match = _SIZE.fullmatch(text.strip().lower().replace("_", ""))
    if match is None:
        return None
    number, prefix, binary = match.groups()
    if prefix is None:
        return None if "." in number else int(number)
    return int(Fraction(number) * (1024 if binary else 1000) ** (_PREFIXES.index(prefix) + 1))
