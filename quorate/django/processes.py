"""Sets Django up in the subprocess of a task with `process=True`, and provides its handler.

No other process may import it. The settings are named by the environment, as for the worker.
"""

from __future__ import annotations

import logging
from typing import Any

import django
from django.utils.module_loading import import_string

from quorate.django.backend import QuorateBackend
from quorate.django.handlers import handler_of
from quorate.django.interface import Task, task_backends
from quorate.django.log_levels import follow_log_level
from quorate.django.queries import end_queries_with_process
from quorate.django.reuse import reuse_connections
from quorate.worker.handler import Handler

_worker_handlers = list(logging.root.handlers)
django.setup()
end_queries_with_process()
if logging.root.handlers == _worker_handlers:  # The project's `LOGGING` sets no root handler.
    follow_log_level()


def __getattr__(name: str) -> Handler[..., Any]:
    """Return the handler for a name that `handler_of` has made."""
    alias, has_path, path = name.replace("/", ".").rpartition(":")
    task = import_string(path) if has_path else None
    if not isinstance(task, Task):
        raise AttributeError(name)  # noqa: TRY004 - Python expects this exception.
    backend = task_backends[alias]
    assert isinstance(backend, QuorateBackend)
    reuse_connections(backend.options.get("reuse_connections"))
    handler = globals()[name] = handler_of(task, backend)
    return handler
