"""Runs the background tasks of Django projects on a Quorate cluster.

Django defines the interface `django.tasks`. This package is a backend for that interface. It is
also a Django app, which adds commands and the outbox's table. The rest of Quorate does not import
this package.
"""

import os as _os
import sys as _sys

from quorate.base.system import init as _init

# Django imports this package before any models, and the module of a command only after them.
if _sys.argv[1:2] == ["quorate_worker"]:
    _init.end_at_sigterm()
    _os.environ.setdefault("QUORATE_WORKER_NUMBER", "1")

from quorate.django.backend import QuorateBackend
from quorate.django.context import current_context
from quorate.django.decorators import options, schedule
from quorate.django.task import QuorateTask

__all__ = ["QuorateBackend", "QuorateTask", "current_context", "options", "schedule"]
