"""Logging to standard error, one line per record.

`QUORATE_LOG=json` makes every line a JSON object. Line breaks inside a message or traceback are
written as `\\n`, so that a line is always one whole record. If a task or request is traced, its log
lines end with the trace ids.
"""

from __future__ import annotations

import io
import json
import logging
import math
import os
import re
import sys
import time
from datetime import UTC, datetime

from quorate.gateway.tracing.active import current_ids
from quorate.node.terminal import escaped

# Matches addresses and numbers, which are ignored when deciding whether two errors are the same.
_PLACES = re.compile(r"\S*:\d+\S*|\d+")

LEVELS = ("debug", "info", "warning", "error")


class LineFormatter(logging.Formatter):
    """Formats records like `2026-01-31T12:00:00.123Z INFO node1 cluster.raft leads term 4`."""

    def __init__(self, process_name: str) -> None:
        super().__init__()
        self.process_name = process_name

    def format(self, record: logging.LogRecord) -> str:
        line = (
            f"{_timestamp(record)} {record.levelname} {self.process_name} {record.name}"
            f" {record.getMessage()}"
        )
        if ids := current_ids():
            line += " trace_id={} span_id={}".format(*ids)
        if record.exc_info:
            line += f"\n{self.formatException(record.exc_info)}"
        return escaped(line).replace("\n", "\\n")


class JsonFormatter(logging.Formatter):
    """One JSON object per record, with the traceback in its own field."""

    def __init__(self, process_name: str) -> None:
        super().__init__()
        self.process_name = process_name

    def format(self, record: logging.LogRecord) -> str:
        row = {
            "time": _timestamp(record),
            "level": record.levelname.lower(),
            "process": self.process_name,
            "logger": record.name,
            "message": record.getMessage(),
        }
        if ids := current_ids():
            row["trace_id"], row["span_id"] = ids
        if record.exc_info:
            row["traceback"] = self.formatException(record.exc_info)
        return escaped(json.dumps(row, ensure_ascii=False))


def configure_logging(process_name: str, *, level: str = "info") -> None:
    """Send every log record of this process to standard error, one line each.

    Lines that the process prints also appear at once, even if the output is not a terminal.
    """
    # A program may have replaced `stdout` with another kind of object.
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)
    wants_json = os.environ.get("QUORATE_LOG", "").lower() == "json"
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(JsonFormatter(process_name) if wants_json else LineFormatter(process_name))
    logging.basicConfig(handlers=[handler], level=level.upper(), force=True)
    # Turn off the access log, because a line per request would drown out all other messages. The
    # gateway's metrics cover requests instead.
    logging.getLogger("aiohttp.access").setLevel(logging.WARNING)


def enable_loggers() -> None:
    """Enable all loggers of Quorate again, after another module has disabled them."""
    for name, logger in list(logging.root.manager.loggerDict.items()):
        if name.partition(".")[0] == "quorate" and isinstance(logger, logging.Logger):
            logger.disabled = False


class Rarely:
    """Logs a new warning at once, and the same warning again at most once per interval."""

    def __init__(self, log: logging.Logger, *, interval_seconds: float = 30.0) -> None:
        self._log = log
        self._interval_seconds = interval_seconds
        self._warned_at: dict[str, float] = {}  # The time of the last warning for each reason.

    def warn(self, message: str, error: Exception | str) -> None:
        """Log *message* and *error*, unless the same reason was logged within the interval."""
        reason = f"{message} {_PLACES.sub('', str(error))}"
        now = time.monotonic()
        if now - self._warned_at.get(reason, -math.inf) < self._interval_seconds:
            return
        self._warned_at[reason] = now
        self._log.warning("%s: %s", message, error)


def _timestamp(record: logging.LogRecord) -> str:
    moment = datetime.fromtimestamp(record.created, tz=UTC)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")
