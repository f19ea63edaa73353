"""Notices whether code has left state on its thread, such as a database connection or a session.

Python has no interface for this, so this module looks at how CPython keeps `threading.local`.
It first tries whether that works. If it does not, every thread counts as changed.
"""

from __future__ import annotations

import gc
import sys
import threading
import weakref
from collections.abc import Callable
from functools import cache

_HARMLESS = "Py_Repr"  # The objects whose `repr` is in progress. Between two runs there are none.

# Each of these functions uses a `threading.local` that middleware empties after every run.
emptied_locals: set[Callable[[], object]] = set()


class ThreadState:
    """The state of the thread that creates this object. Only that thread may use it."""

    def __init__(self) -> None:
        for use in tuple(emptied_locals):
            use()  # Now they are part of the first count, and so are no change later.
        self._thread = threading.current_thread()
        self._probe = threading.local()
        self._entries = _entries_getter()()
        self._sentinel = _sentinel_in(self._probe)
        self._hooks = sys.gettrace(), sys.getprofile()
        self._before = self._count()
        # Try the method: a new `threading.local` must raise the count, and its end must lower it.
        trial = threading.local()
        is_noticed = self._count() > self._before
        del trial
        self._is_reliable = is_noticed and self._count() == self._before

    def is_unchanged(self) -> bool:
        """Whether the thread has used no `threading.local`, and nothing new is tied to it."""
        has_same_hooks = (sys.gettrace(), sys.getprofile()) == self._hooks
        return self._is_reliable and has_same_hooks and self._count() == self._before

    def _count(self) -> int:
        """Count what is tied to the thread: its C state, its attributes and weak references."""
        entries = len(self._entries) - (1 if _HARMLESS in self._entries else 0)
        of_thread = len(vars(self._thread)) + weakref.getweakrefcount(self._thread)
        return entries + weakref.getweakrefcount(self._sentinel) + of_thread


@cache  # ctypes makes a class for each prototype, which takes longer than starting a thread.
def _entries_getter() -> Callable[[], dict[object, object]]:
    """A function that returns the dictionary in which C code keeps the current thread's state.

    Up to Python 3.12, it has an entry for each `threading.local` that the thread has used.
    """
    try:
        import ctypes  # noqa: PLC0415 - Some builds of Python lack it.

        # It returns a borrowed reference, which ctypes would release if it were declared an object.
        address = ctypes.PYFUNCTYPE(ctypes.c_void_p)(("PyThreadState_GetDict", ctypes.pythonapi))
    except (ImportError, AttributeError):
        return dict  # It returns an empty one, so the trial in `ThreadState` decides.
    return lambda: ctypes.cast(address(), ctypes.py_object).value


def _sentinel_in(probe: threading.local) -> object:
    """Since Python 3.13, each `threading.local` has a weak reference to this object of a thread."""
    sets = (item for item in gc.get_referents(probe) if type(item) is set)
    return next((ref() for watched in sets for ref in watched if type(ref) is weakref.ref), None)
