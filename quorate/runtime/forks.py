"""Lets modules reset their state in a forked process, which must not use the parent's threads.

The same holds for connections. A fork that is made from C, as uWSGI's are, skips
`os.register_at_fork`. So code must call `notice` before it uses anything that a fork resets.
"""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable

from quorate.base.system.support import after_fork

_resets: list[Callable[[], None]] = []
_pid = os.getpid()
_locks: dict[int, threading.RLock] = {}  # One for each process, because the parent's may be held.


def in_child(reset: Callable[[], None]) -> Callable[[], None]:
    """Have each forked process call *reset*, which must not block."""
    _resets.append(reset)
    return reset


def notice() -> None:
    """Run the resets if this process is a new fork. Other threads wait until that is done."""
    global _pid
    if (pid := os.getpid()) == _pid:
        return
    with _locks.setdefault(pid, threading.RLock()):
        if pid != _pid:
            for reset in _resets:
                reset()
            _pid = pid


def allows_threads() -> bool:
    """False while uWSGI's master loads the site.

    It forks without taking the GIL. If a thread holds it just then, the new worker hangs for ever.
    """
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not hasattr(uwsgi, "masterpid"):  # A project may have its own `uwsgi.py`.
        return True
    is_master = uwsgi.worker_id() == 0 and uwsgi.masterpid() in (0, os.getpid())
    return not is_master or threading.current_thread() is not threading.main_thread()


after_fork(notice)
