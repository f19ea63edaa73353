"""Applies a worker's `--log-level` to Django's loggers, unless the project configures them."""

from __future__ import annotations

import logging

from django.conf import settings

from quorate.django.failure_logs import tasks_log
from quorate.logs import is_on_terminal


def follow_log_level() -> None:
    """Call this once the root logger has the worker's level, and Django is set up."""
    named = set((settings.LOGGING or {}).get("loggers", ()))
    level = logging.root.level
    if level > logging.INFO and "django" not in named:
        logging.getLogger("django").setLevel(level)  # Django has set it to INFO.
    is_named = not named.isdisjoint({tasks_log.name, tasks_log.name.partition(".")[0]})
    is_configured = is_named or tasks_log.level or tasks_log.handlers
    # Django's two lines for each run take a third of the time of a task with one query.
    if level == logging.INFO and not (is_configured or is_on_terminal()):
        tasks_log.setLevel(logging.WARNING)
