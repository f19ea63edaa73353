"""The HTTP gateway, and the Python client that calls it.

Names are imported when they are first used, so that a node does not load the client.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from quorate.cluster.errors import (
        NoQuorum,
        NotCommitted,
        OutcomeUnknown,
        Overloaded,
        QuorateError,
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
    from quorate.gateway.client.submissions import Submission

__all__ = [
    "BlockingClient",
    "BlockingHandle",
    "Client",
    "ClusterFull",
    "EventsGone",
    "Handle",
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
    "Restarted",
    "StepsFull",
    "Submission",
    "TaskCancelled",
    "TaskEnded",
    "TaskExpired",
    "TaskFailed",
    "TaskUnknown",
    "configure",
]

_HOMES = {
    "BlockingClient": "quorate.gateway.client.blocking",
    "BlockingHandle": "quorate.gateway.client.blocking",
    "Client": "quorate.gateway.client.client",
    "Handle": "quorate.gateway.client.handles",
    "Limit": "quorate.gateway.client.declarations",
    "Queue": "quorate.gateway.client.declarations",  # `import *` must not replace `queue.Queue`.
    "Submission": "quorate.gateway.client.submissions",
    "configure": "quorate.gateway.client.defaults",
    **dict.fromkeys(
        ("NoQuorum", "NotCommitted", "OutcomeUnknown", "Overloaded", "QuorateError"),
        "quorate.cluster.errors",
    ),
}


def __getattr__(name: str) -> Any:
    if name not in __all__ and name not in _HOMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(_HOMES.get(name, "quorate.gateway.client.errors")), name)


if __name__ == "gateway":  # Programs written for Quorate 0.1.0 import it by this name.
    from quorate import former_names

    _IS_FORMER_NAME = True
    __path__ = former_names.path_of(__name__, __path__)
