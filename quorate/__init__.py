"""A durable task queue, replicated with Raft.

Save this as my_tasks.py:

    from quorate import task

    @task
    def greet(name: str) -> str:
        return f"Hello {name}"

    if __name__ == "__main__":
        print(greet.submit("World").result(timeout=60))

Start a local cluster with workers, and run the program in a second terminal:

    quorate up --app my_tasks
    python my_tasks.py

Where to read on, for example with help(quorate.task):

    task, schedule, Limit, Queue      declare handlers, and when they may run
    batch_task                        a handler that takes many tasks in one call
    Context, Step, Signal             progress, cancellation and workflows, inside a handler
    resource, middleware              what handlers share, and code that runs around them
    Encrypted, scrubber               keep secrets out of the cluster, its errors and logs
    configure                         the cluster that `submit` uses; by default QUORATE_URL
    Client, BlockingClient, Handle    submit, find, cancel and retry tasks
    types                             what they return, for type checkers
    Worker                            run handlers inside your own program
"""

import importlib as _importlib
import typing as _typing

from quorate import exports as _exports
from quorate.base import compiled as _compiled

if _typing.TYPE_CHECKING:
    from quorate import types as types
    from quorate.base.errors import EncryptionError as EncryptionError
    from quorate.base.errors import NoQuorum as NoQuorum
    from quorate.base.errors import NotCommitted as NotCommitted
    from quorate.base.errors import OutcomeUnknown as OutcomeUnknown
    from quorate.base.errors import Overloaded as Overloaded
    from quorate.base.errors import QuorateError as QuorateError
    from quorate.base.errors import ResourceFailed as ResourceFailed
    from quorate.client.blocking import BlockingClient as BlockingClient
    from quorate.client.blocking import BlockingHandle as BlockingHandle
    from quorate.client.client import Client as Client
    from quorate.client.copies import Copied as Copied
    from quorate.client.declarations import Limit as Limit
    from quorate.client.declarations import Queue as Queue
    from quorate.client.defaults import configure as configure
    from quorate.client.errors import ClusterFull as ClusterFull
    from quorate.client.errors import EventsGone as EventsGone
    from quorate.client.errors import InvalidRequest as InvalidRequest
    from quorate.client.errors import LimitUnknown as LimitUnknown
    from quorate.client.errors import LockLost as LockLost
    from quorate.client.errors import MessagesMissed as MessagesMissed
    from quorate.client.errors import NoResult as NoResult
    from quorate.client.errors import OutputGone as OutputGone
    from quorate.client.errors import QueueFull as QueueFull
    from quorate.client.errors import RequestRefused as RequestRefused
    from quorate.client.errors import Restarted as Restarted
    from quorate.client.errors import StepsFull as StepsFull
    from quorate.client.errors import TaskCancelled as TaskCancelled
    from quorate.client.errors import TaskEnded as TaskEnded
    from quorate.client.errors import TaskExpired as TaskExpired
    from quorate.client.errors import TaskFailed as TaskFailed
    from quorate.client.errors import TaskUnknown as TaskUnknown
    from quorate.client.errors import WriteConflict as WriteConflict
    from quorate.client.handles import Handle as Handle
    from quorate.client.locks import BlockingLock as BlockingLock
    from quorate.client.locks import Lock as Lock
    from quorate.client.signals import Signal as Signal
    from quorate.client.store import BlockingBucket as BlockingBucket
    from quorate.client.store import Bucket as Bucket
    from quorate.client.store import Entry as Entry
    from quorate.client.store import Written as Written
    from quorate.client.submissions import Submission as Submission
    from quorate.conversion.encryption.annotation import Encrypted as Encrypted
    from quorate.conversion.encryption.envelopes import decrypt as decrypt
    from quorate.worker.batch_item import BatchItem as BatchItem
    from quorate.worker.batches import batch_task as batch_task
    from quorate.worker.context import Context as Context
    from quorate.worker.context import GiveUp as GiveUp
    from quorate.worker.handler import Handler as Handler
    from quorate.worker.inbox import Inbox as Inbox
    from quorate.worker.middleware import middleware as middleware
    from quorate.worker.middleware import scrubber as scrubber
    from quorate.worker.resources import Resource as Resource
    from quorate.worker.resources import resource as resource
    from quorate.worker.retry import Retry as Retry
    from quorate.worker.schedules import schedule as schedule
    from quorate.worker.settings import WorkerSettings as WorkerSettings
    from quorate.worker.steps.errors import StepFailed as StepFailed
    from quorate.worker.steps.step import Step as Step
    from quorate.worker.tasks import task as task
    from quorate.worker.webhooks import webhook as webhook
    from quorate.worker.worker import Worker as Worker

    __version__: str
else:  # Type checkers would accept every name if they saw `__getattr__`.
    __all__ = _exports.STARRED  # noqa: PLE0605 - It is a list.

    def __getattr__(name: str) -> object:
        if name == "__version__":
            from importlib.metadata import version  # noqa: PLC0415 - It is slow to import.

            return version("quorate")
        if name == "types":
            return _importlib.import_module("quorate.types")
        return _exports.load(name)

    def __dir__() -> list[str]:
        special = (name for name in globals() if name.startswith("__"))
        return [*special, "__version__", "types", *_exports.HOMES]


_compiled.prefer()
