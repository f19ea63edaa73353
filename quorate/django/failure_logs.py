"""The lines that Django logs for a run: whether they are wanted, and the level of a failure.

Django knows no retries. It logs each failure as an error, which reaches Sentry and the admins. So
the line for a failed attempt becomes a warning, if the task has attempts left.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from importlib import import_module
from typing import Any

from quorate.django.interface import Task

tasks_log = logging.getLogger(Task.__module__.rpartition(".")[0])

_signals = import_module(f"{tasks_log.name}.signals")
_OWN_RECEIVERS = {id(_signals.log_task_started), id(_signals.log_task_finished)}  # They only log.

_is_lowered = ContextVar("quorate.django.is_lowered", default=False)


def is_heard(signal: Any) -> bool:
    """Whether sending the *signal* of a run that does not fail would have any effect."""
    receivers = signal.receivers
    if len(receivers) != 1:
        return bool(receivers)
    return receivers[0][0][0] not in _OWN_RECEIVERS or tasks_log.isEnabledFor(logging.INFO)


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
