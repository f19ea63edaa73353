"""Stops the maps of a notebook's cell that has failed or was interrupted.

Elsewhere, such a map is soon freed, which stops it. But IPython keeps the last traceback, and with
it the variables that refer to the map.
"""

from __future__ import annotations

import sys
import threading
import weakref
from typing import Any, Protocol

_EVENT = "post_run_cell"


class _Stoppable(Protocol):
    def _stop(self, error: BaseException) -> None: ...


_used_in_cell: weakref.WeakSet[_Stoppable] = weakref.WeakSet()


def stop_if_cell_fails(results: _Stoppable) -> None:
    """Stop *results* if the running IPython cell fails. Outside a cell, this does nothing."""
    if (get_shell := getattr(sys.modules.get("IPython"), "get_ipython", None)) is None:
        return
    if threading.current_thread() is threading.main_thread() and (shell := get_shell()):
        _used_in_cell.add(results)
        if _after_cell not in shell.events.callbacks[_EVENT]:
            shell.events.register(_EVENT, _after_cell)


def _after_cell(outcome: Any) -> None:
    error = KeyboardInterrupt() if outcome is None else outcome.error_in_exec
    while _used_in_cell:
        results = _used_in_cell.pop()
        if error is not None:
            results._stop(error)
