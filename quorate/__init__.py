"""Quorate: a durable task queue, replicated with Raft.

Names are imported when they are first used, so that the command line starts fast.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any

from quorate.cluster import compiled as _compiled

if TYPE_CHECKING:
    from quorate.cluster.errors import (
        NoQuorum,
        NotCommitted,
        OutcomeUnknown,
        Overloaded,
        QuorateError,
        ResourceFailed,
    )
    from quorate.gateway.client.blocking import BlockingClient, BlockingHandle
    from quorate.gateway.client.client import Client
    from quorate.gateway.client.declarations import Limit
    from quorate.gateway.client.declarations import Queue as Queue
    from quorate.gateway.client.defaults import configure
    from quorate.gateway.client.errors import (
        ClusterFull,
        EventsGone,
        InvalidRequest,
        LimitUnknown,
        NoResult,
        OutputGone,
        QueueFull,
        RequestRefused,
        Restarted,
        StepsFull,
        TaskCancelled,
        TaskEnded,
        TaskExpired,
        TaskFailed,
        TaskUnknown,
    )
    from quorate.gateway.client.handles import Handle
    from quorate.gateway.client.store import BlockingBucket as BlockingBucket
    from quorate.gateway.client.store import Bucket as Bucket
    from quorate.gateway.client.store import Entry as Entry
    from quorate.gateway.client.store import Written as Written
    from quorate.gateway.client.submissions import Submission
    from quorate.node.worker.context import Context, GiveUp
    from quorate.node.worker.middleware import middleware as middleware
    from quorate.node.worker.resources import Resource
    from quorate.node.worker.resources import resource as resource
    from quorate.node.worker.retry import Retry
    from quorate.node.worker.schedules import schedule
    from quorate.node.worker.steps.errors import StepFailed
    from quorate.node.worker.steps.step import Step
    from quorate.node.worker.tasks import Handler, task
    from quorate.node.worker.webhooks import webhook
    from quorate.node.worker.worker import TaskWorker as Worker
    from quorate.node.worker.worker import WorkerSettings

__all__ = [
    "BlockingClient",
    "BlockingHandle",
    "Client",
    "ClusterFull",
    "Context",
    "EventsGone",
    "GiveUp",
    "Handle",
    "Handler",
    "InvalidRequest",
    "Limit",
    "LimitUnknown",
    "NoQuorum",
    "NoResult",
    "NotCommitted",
    "OutcomeUnknown",
    "OutputGone",
    "Overloaded",
    "QueueFull",
    "QuorateError",
    "RequestRefused",
    "Resource",
    "ResourceFailed",
    "Restarted",
    "Retry",
    "Step",
    "StepFailed",
    "StepsFull",
    "Submission",
    "TaskCancelled",
    "TaskEnded",
    "TaskExpired",
    "TaskFailed",
    "TaskUnknown",
    "Worker",
    "WorkerSettings",
    "configure",
    "schedule",
    "task",
    "webhook",
]

_NODE = frozenset({"Context", "GiveUp", "Handler", "WorkerSettings", "schedule", "task"})
# Names that neither `quorate.node` nor `quorate.gateway` lists. `__all__` leaves out `resource`,
# `middleware`, `Queue` and those of the store, because `from quorate import *` would replace what a
# program has imported under these names, such as `queue.Queue`.
_HOMES = {
    **dict.fromkeys(
        ("BlockingBucket", "Bucket", "Entry", "Written"), "quorate.gateway.client.store"
    ),
    "Queue": "quorate.gateway.client.declarations",
    "Resource": "quorate.node.worker.resources",
    "ResourceFailed": "quorate.cluster.errors",
    "Retry": "quorate.node.worker.retry",
    "Step": "quorate.node.worker.steps.step",
    "StepFailed": "quorate.node.worker.steps.errors",
    "middleware": "quorate.node.worker.middleware",
    "resource": "quorate.node.worker.resources",
    "webhook": "quorate.node.worker.webhooks",
}

_compiled.prefer()


def __getattr__(name: str) -> Any:
    if name in _HOMES:
        return getattr(importlib.import_module(_HOMES[name]), name)
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    if name == "Worker":
        return importlib.import_module("quorate.node.worker.worker").TaskWorker
    home = "quorate.node" if name in _NODE else "quorate.gateway"
    return getattr(importlib.import_module(home), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__, *_HOMES})
