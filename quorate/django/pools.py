"""Returns a connection to its pool when a thread that a task has started ends.

Django does not. A few tasks with a `ThreadPoolExecutor` would use up the pool of their worker.
"""

from __future__ import annotations

import threading
from typing import Any

from django.db.backends.signals import connection_created

from quorate.node.worker.runs.handler_threads import HandlerThread

_of_thread = threading.local()  # Python frees its values when their thread ends.


def return_connections_of_threads() -> None:
    """Do so in this process from now on."""
    connection_created.connect(_on_connected)


def _on_connected(connection: Any, **_others: object) -> None:
    thread = threading.current_thread()
    is_ours = isinstance(thread, HandlerThread) or thread is threading.main_thread()
    if not is_ours and connection.settings_dict["OPTIONS"].get("pool"):
        vars(_of_thread).setdefault("closer", _Closer()).connections.add(connection)


class _Closer:
    def __init__(self) -> None:
        self.connections: set[Any] = set()

    def __del__(self) -> None:
        for each in self.connections:
            # It may have been passed on since. A fork also frees the values of all other threads.
            if each._thread_ident == threading.get_ident() and not each.allow_thread_sharing:
                each.close()
