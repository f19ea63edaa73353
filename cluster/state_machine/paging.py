"""Cuts a page out of a sorted list of records. It examines a limited number of them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TypeVar

from quorate.cluster.state_machine.queries import EXAMINED_MAX

R = TypeVar("R")
K = TypeVar("K")


def page_of(
    records: Iterator[R],
    limit: int,
    *,
    key: Callable[[R], K],
    is_wanted: Callable[[R], bool],
    work: Callable[[R], int] = lambda _: 0,
) -> tuple[list[R], K | None]:
    """Return the first wanted *records*, and the cursor of the next page, if any records are left.

    The cursor is the *key* of the page's last record, so it reveals no record that was left out.
    Only if the page is empty is it the key of the last record examined. *work* is the extra cost of
    showing a record, which counts against `EXAMINED_MAX`.
    """
    found: list[R] = []
    examined = 0
    for record in records:
        examined += 1
        if is_wanted(record):
            found.append(record)
            examined += work(record)
        if len(found) >= limit or examined >= EXAMINED_MAX:
            if next(records, None) is None:
                break
            return found, key(found[-1] if found else record)
    return found, None
