"""The table of the names that programs import from `quorate`.

It imports a name only when it is first used, so that the command line starts fast, and a program
that only submits tasks loads no worker. Type checkers read the imports in `__init__.py` instead,
and `tests/test_exports.py` compares the two.
"""

from __future__ import annotations

import importlib
from typing import Any

_TABLE = {
    "base.errors": (
        "NoQuorum", "NotCommitted", "OutcomeUnknown", "Overloaded", "QuorateError",
        "ResourceFailed", "EncryptionError",
    ),
    "client.blocking": ("BlockingClient", "BlockingHandle"),
    "client.client": ("Client",),
    "client.copies": ("Copied",),
    "client.declarations": ("Limit", "Queue"),
    "client.defaults": ("configure",),
    "client.errors": (
        "ClusterFull", "EventsGone", "InvalidRequest", "LimitUnknown", "NoResult", "OutputGone",
        "QueueFull", "RequestRefused", "Restarted", "StepsFull", "TaskCancelled", "TaskEnded",
        "TaskExpired", "TaskFailed", "TaskUnknown", "LockLost", "MessagesMissed", "WriteConflict",
    ),
    "client.handles": ("Handle",),
    "client.locks": ("BlockingLock", "Lock"),
    "client.signals": ("Signal",),
    "client.store": ("BlockingBucket", "Bucket", "Entry", "Written"),
    "client.submissions": ("Submission",),
    "conversion.encryption.annotation": ("Encrypted",),
    "conversion.encryption.envelopes": ("decrypt",),
    "worker.batch_item": ("BatchItem",),
    "worker.inbox": ("Inbox",),
    "worker.batches": ("batch_task",),
    "worker.context": ("Context", "GiveUp"),
    "worker.handler": ("Handler",),
    "worker.middleware": ("middleware", "scrubber"),
    "worker.resources": ("Resource", "resource"),
    "worker.retry": ("Retry",),
    "worker.schedules": ("schedule",),
    "worker.steps.errors": ("StepFailed",),
    "worker.steps.step": ("Step",),
    "worker.tasks": ("task",),
    "worker.webhooks": ("webhook",),
    "worker.settings": ("WorkerSettings",),
    "worker.worker": ("Worker",),
}  # fmt: skip
# The module of each name, without `quorate.`.
HOMES = {name: home for home, names in _TABLE.items() for name in names}
# With these, `import *` would replace what a program has imported before, such as `queue.Queue`.
_COMMON = {
    "BlockingBucket", "Bucket", "Entry", "Queue", "Signal", "Written", "middleware", "resource",
    "Encrypted", "EncryptionError", "decrypt", "scrubber", "Copied", "BlockingLock", "Lock",
    "LockLost", "WriteConflict",
}  # fmt: skip
STARRED = sorted(HOMES.keys() - _COMMON)


def load(name: str) -> Any:
    """Import *name* from its module, for the `__getattr__` of `quorate`."""
    if name not in HOMES:
        raise AttributeError(f"module 'quorate' has no attribute {name!r}")
    return getattr(importlib.import_module(f"quorate.{HOMES[name]}"), name)
