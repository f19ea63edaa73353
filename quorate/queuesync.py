"""QueueSync: base classes for a coordinator that handles one request at a time, and its workers."""

from quorate.node.queuesync import Coordinator, CoordinatorUnreachable, QueryFailed, Request, Worker

__all__ = ["Coordinator", "CoordinatorUnreachable", "QueryFailed", "Request", "Worker"]
