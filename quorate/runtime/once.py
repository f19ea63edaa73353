"""Remembers what a process does only once, such as logging a warning. Tests can reset this.

Callers keep their own sets, so that a check on a busy path needs no call.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any, TypeVar
from weakref import WeakValueDictionary

K = TypeVar("K", bound=Hashable)

_marks: WeakValueDictionary[tuple[int, Hashable], set[Any]] = WeakValueDictionary()


def mark(done: set[K], key: K) -> bool:
    """Add *key* to *done*, until `forget_marks` is called. Returns whether it is new."""
    if key in done:
        return False
    done.add(key)
    _marks[id(done), key] = done
    return True


def forget_marks() -> None:
    """Remove the keys that `mark` has added."""
    while True:
        try:
            (_, key), done = _marks.popitem()
        except KeyError:
            return
        done.discard(key)
