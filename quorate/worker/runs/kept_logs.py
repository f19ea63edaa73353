"""Collects the lines that are logged during a run, for a worker with `--keep-logs`.

It does no I/O: each run names the function that gets its lines.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from typing import Any

from quorate.client.current_run import HandlerRun, current_run
from quorate.conversion.scrubbing import scrubbed
from quorate.logs import extra_text
from quorate.protocol.wire import timestamps
from quorate.worker.exceptions import encodable

MESSAGE_CHARACTERS_MAX = 8_000  # So that one line cannot push out all others.
_NAME_CHARACTERS_MAX = 255

KeepLine = Callable[[Mapping[str, Any]], None]

_keep_line: ContextVar[KeepLine | None] = ContextVar("quorate.keep_line", default=None)


def keep_logs(keep_line: KeepLine) -> None:
    """Pass each line that is logged with the current context variables to *keep_line*."""
    _keep_line.set(keep_line)
    # Add it for each run, because a program may replace the root logger's handlers at any time.
    logging.root.addHandler(_COLLECTOR)


class _WithExtra(logging.Formatter):
    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802 - Python's name.
        return record.message + extra_text(record)


class _Collector(logging.Handler):
    def handle(self, record: logging.LogRecord) -> bool:
        """Unlike `Handler.handle`, this takes no lock, because it changes nothing of its own."""
        last_resort = logging.lastResort
        # Python stops printing warnings by itself as soon as there is any handler.
        if logging.root.handlers == [self] and last_resort and record.levelno >= last_resort.level:
            last_resort.handle(record)
        keep_line, run = _keep_line.get(), current_run.get()
        if keep_line is None or run is None or _is_of_worker(record):
            return False
        try:
            keep_line(self._line_of(record, run))
        except Exception:  # noqa: BLE001 - Logging must not fail the task.
            self.handleError(record)
        return True

    def _line_of(self, record: logging.LogRecord, run: HandlerRun) -> dict[str, Any]:
        message = scrubbed(self.format(record).removeprefix(f"task {run.task_id}: "))
        if len(message) > MESSAGE_CHARACTERS_MAX:
            half = MESSAGE_CHARACTERS_MAX // 2  # The end of a traceback matters most.
            message = f"{message[:half]} … {message[-half:]}"
        return {
            "time": timestamps.format_ms(round(record.created * 1000)),
            "attempt": run.attempt,
            "run": run.deliveries,
            "level": encodable(record.levelname.lower())[:_NAME_CHARACTERS_MAX],
            "logger": encodable(record.name)[:_NAME_CHARACTERS_MAX],
            "message": encodable(message),
        }


def _is_of_worker(record: logging.LogRecord) -> bool:
    """Whether the worker has logged this about the run. The task's own fields say the same."""
    return record.name.startswith("quorate.worker.")


_COLLECTOR = _Collector()
_COLLECTOR.setFormatter(_WithExtra())
