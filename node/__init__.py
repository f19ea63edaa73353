"""Quorate's programs: the node, the worker, the command line, and the QueueSync request queue.

Names are imported when they are first used, so that the command line starts fast.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from quorate.node.queuesync import Coordinator, Worker
    from quorate.node.worker.context import Context, GiveUp
    from quorate.node.worker.schedules import schedule
    from quorate.node.worker.tasks import Handler, task
    from quorate.node.worker.worker import TaskWorker, WorkerSettings

__all__ = [
    "Context",
    "Coordinator",
    "GiveUp",
    "Handler",
    "TaskWorker",
    "Worker",
    "WorkerSettings",
    "schedule",
    "task",
]

_HOMES = {
    "Context": "quorate.node.worker.context",
    "Coordinator": "quorate.node.queuesync",
    "GiveUp": "quorate.node.worker.context",
    "Handler": "quorate.node.worker.tasks",
    "TaskWorker": "quorate.node.worker.worker",
    "Worker": "quorate.node.queuesync",
    "WorkerSettings": "quorate.node.worker.worker",
    "schedule": "quorate.node.worker.schedules",
    "task": "quorate.node.worker.tasks",
}


def __getattr__(name: str) -> Any:
    home = _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(home), name)


if __name__ == "node":  # Programs written for Quorate 0.1.0 import this package as `node`.
    from quorate import former_names

    _IS_FORMER_NAME = True
    __path__ = former_names.path_of(__name__, __path__)
