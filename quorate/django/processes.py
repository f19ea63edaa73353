"""What the process of a task with `process=True` imports: it sets Django up, and has the handlers.

No other process may import it. The settings are named by the environment, as for the worker.
"""

from __future__ import annotations

from typing import Any

import django
from django.utils.module_loading import import_string

from quorate.django.backend import QuorateBackend
from quorate.django.handlers import handler_of
from quorate.django.interface import Task, task_backends
from quorate.worker.handler import Handler

django.setup()


def __getattr__(name: str) -> Handler[..., Any]:
    """Return the handler for a name that `handler_of` has made."""
    alias, has_path, path = name.replace("/", ".").rpartition(":")
    task = import_string(path) if has_path else None
    if not isinstance(task, Task):
        raise AttributeError(name)  # noqa: TRY004 - Python expects this exception.
    backend = task_backends[alias]
    assert isinstance(backend, QuorateBackend)
    handler = globals()[name] = handler_of(task, backend)
    return handler
