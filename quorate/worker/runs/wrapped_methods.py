"""Wraps a method of the standard library for as long as a worker of this process needs that."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any

Method = Callable[..., Any]


class WrappedMethod:
    """Replaces a method with `wrap(original)` while any `with` block on this object is open."""

    def __init__(self, owner: type, name: str, wrap: Callable[[Method], Method]) -> None:
        self._owner, self._name, self._wrap = owner, name, wrap
        self._lock = threading.Lock()
        self._users = 0
        self._original: Method | None = None
        self._wrapper: Method | None = None

    def keep(self) -> None:
        """Wrap the method until the process ends."""
        self.__enter__()

    def __enter__(self) -> None:
        with self._lock:
            self._users += 1
            if self._wrapper is None:
                self._original = original = getattr(self._owner, self._name)
                self._wrapper = self._wrap(original)
                setattr(self._owner, self._name, self._wrapper)

    def __exit__(self, *_error: object) -> None:
        with self._lock:
            self._users -= 1
            # If another library has wrapped it since, the original would remove that wrapper too.
            if not self._users and getattr(self._owner, self._name) is self._wrapper:
                setattr(self._owner, self._name, self._original)
                self._wrapper = None
