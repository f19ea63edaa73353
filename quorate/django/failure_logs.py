"""Makes Django's log line for a failed attempt a warning, if the task has attempts left.

Django knows no retries. It logs each failure as an error, which reaches Sentry and the admins.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from quorate.django.interface import Task

tasks_log = logging.getLogger(Task.__module__.rpartition(".")[0])

_is_lowered = ContextVar("quorate.django.is_lowered", default=False)


@contextmanager
def as_warning() -> Iterator[None]:
    """Turn the errors that Django's tasks log in this block into warnings without a traceback."""
    token = _is_lowered.set(True)
    try:
        yield
    finally:
        _is_lowered.reset(token)


def _lower(record: logging.LogRecord) -> bool:
    if record.levelno != logging.ERROR or not _is_lowered.get():
        return True
    record.levelno, record.levelname = logging.WARNING, logging.getLevelName(logging.WARNING)
    record.exc_info = record.exc_text = None
    return tasks_log.isEnabledFor(logging.WARNING)


tasks_log.addFilter(_lower)
