"""Logging to standard error, one line per record.

`QUORATE_LOG=json` makes every line a JSON object. Except on a terminal, line breaks in a message
or traceback are written as `\\n`, so that a line is always one whole record. The fields of `extra=`
follow the message. The lines of a run end with the task's fields, and those of a traced task or
request with the trace ids. `Rarely` limits how often a repeated warning is logged.
"""

from __future__ import annotations

import io
import json
import logging
import math
import os
import re
import reprlib
import sys
import time
from datetime import UTC, datetime
from functools import partial
from typing import Any

from quorate.runtime.terminal import escaped
from quorate.tracing.active import current_ids

# Matches addresses and numbers, which are ignored when deciding whether two errors are the same.
_VARYING_PARTS = re.compile(r"\S*:\d+\S*|\d+")
_WORD = re.compile(r'[^\s"=]+')  # A value that needs no quotes in a line of text.

TASK_FIELDS = ("task_id", "task_type", "attempt")  # The attributes of a record of a run.
# All other attributes of a record come from `extra=`.
_STANDARD = frozenset({*vars(logging.makeLogRecord({})), "asctime", "message", *TASK_FIELDS})
_basic_config = logging.basicConfig


class LineFormatter(logging.Formatter):
    """Formats records like `2026-01-31T12:00:00.123Z INFO node1 cluster.raft leads term 4`."""

    def __init__(self, process_name: str) -> None:
        super().__init__()
        self.process_name = process_name

    def format(self, record: logging.LogRecord) -> str:
        line = (
            f"{_timestamp(record)} {record.levelname} {self.process_name} {record.name}"
            f" {record.getMessage()}{extra_text(record)}"
        )
        line += "".join(f" {name}={value}" for name, value in _ids_of(record).items())
        if traceback := _traceback(self, record):
            line += f"\n{traceback}"
        return escaped(line).replace("\n", "\\n")


class TerminalFormatter(logging.Formatter):
    """Formats records for people, like `12:00:00.123 INFO [greet 019c…a1 #1] completed in 2 ms`."""

    def format(self, record: logging.LogRecord) -> str:
        message, ids = record.getMessage(), _ids_of(record)
        line = f"{self.formatTime(record, '%H:%M:%S')}.{int(record.msecs):03} {record.levelname}"
        if ids.keys() >= set(TASK_FIELDS):
            task_id, type_, attempt = map(ids.pop, TASK_FIELDS)
            line += f" [{type_} {task_id} #{attempt}]"
            for repeated in (f"task {task_id} of type {type_} ", f"task {task_id}: "):
                message = message.removeprefix(repeated)
        if not record.name.startswith("quorate."):
            line += f" {record.name}:"
        line += f" {message}{extra_text(record)}"
        line += "".join(f" {name}={value}" for name, value in ids.items())
        line = line.replace("\n", "\n    ")  # No line of a message may look like another record.
        if traceback := _traceback(self, record):
            line += f"\n{traceback}"
        return escaped(line)


class JsonFormatter(logging.Formatter):
    """One JSON object per record, with fields for the task, the traceback and all of `extra=`."""

    def __init__(self, process_name: str) -> None:
        super().__init__()
        self.process_name = process_name

    def format(self, record: logging.LogRecord) -> str:
        row: dict[str, object] = {
            "time": _timestamp(record),
            "level": record.levelname.lower(),
            "process": self.process_name,
            "logger": record.name,
            "message": record.getMessage(),
        }
        row |= {name: _for_json(value) for name, value in _ids_of(record).items()}
        if traceback := _traceback(self, record):
            row["traceback"] = traceback
        for name, value in _extra_of(record).items():
            row[f"extra_{name}" if name in row else name] = value
        return escaped(json.dumps(row, ensure_ascii=False))


def configure_logging(process_name: str, *, level: str = "info", for_people: bool = False) -> None:
    """Send every log record of this process to standard error, unless a module says otherwise.

    Lines that the process prints also appear at once, even if the output is not a terminal.
    With *for_people*, text has the terminal's format in a pipe too.
    """
    # A program may have replaced `stdout` with another kind of object.
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)
    handler = logging.StreamHandler(sys.stderr)
    is_readable = for_people and not wants_json()
    handler.setFormatter(TerminalFormatter() if is_readable else formatter_for(process_name))
    handler.addFilter(partial(_is_not_printed, handler))
    _basic_config(handlers=[handler], level=level.upper(), force=True)
    # Python's function does nothing once the root logger has a handler, such as this one.
    logging.basicConfig = partial(_configure_for_program, handler)
    # Turn off the access log, because a line per request would drown out all other messages. The
    # gateway's metrics cover requests instead.
    logging.getLogger("aiohttp.access").setLevel(logging.WARNING)


def formatter_for(process_name: str) -> logging.Formatter:
    """Return the formatter that suits this process's standard error and `QUORATE_LOG`."""
    if wants_json():
        return JsonFormatter(process_name)
    return TerminalFormatter() if is_on_terminal() else LineFormatter(process_name)


def extra_fields(record: logging.LogRecord) -> list[tuple[str, object]]:
    """The names and values that `extra=` has given to *record*."""
    return [(key, value) for key, value in vars(record).items() if key not in _STANDARD]


def extra_text(record: logging.LogRecord) -> str:
    """The fields of `extra=` that are not None, such as ` request_id=R9 city="New York"`."""
    text = ""
    for name, value in _extra_of(record).items():
        if value is not None:
            is_word = isinstance(value, str) and _WORD.fullmatch(value)
            text += f" {name}={value if is_word else json.dumps(value, ensure_ascii=False)}"
    return text


def is_on_terminal() -> bool:
    """Whether the log is text and goes to a terminal."""
    try:
        return not wants_json() and os.isatty(sys.stderr.fileno())
    except (AttributeError, OSError, ValueError):  # The stream is missing, closed, or not a file.
        return False


def may_block(logger: logging.Logger | None) -> bool:
    """Whether the logger's records reach a handler that is not Quorate's and is no stream."""
    while logger is not None:
        for handler in logger.handlers:
            is_ours = type(handler).__module__.startswith("quorate.")
            if not is_ours and not isinstance(handler, logging.StreamHandler | logging.NullHandler):
                return True
        logger = logger.parent if logger.propagate else None
    return False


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
        reason = f"{message} {_VARYING_PARTS.sub('', str(error))}"
        now = time.monotonic()
        if now - self._warned_at.get(reason, -math.inf) < self._interval_seconds:
            return
        self._warned_at[reason] = now
        self._log.warning("%s: %s", message, error)


def _timestamp(record: logging.LogRecord) -> str:
    moment = datetime.fromtimestamp(record.created, tz=UTC)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def wants_json() -> bool:
    """Whether `QUORATE_LOG` asks for JSON lines."""
    return os.environ.get("QUORATE_LOG", "").lower() == "json"


def _configure_for_program(ours: logging.Handler, **options: Any) -> None:
    """`logging.basicConfig` for the user's modules.

    Quorate's handler stays if the call sets only the level, or a format while `QUORATE_LOG=json`.
    """
    has_target = any(options.get(name) is not None for name in ("filename", "stream", "handlers"))
    has_format = "format" in options and not wants_json()
    if ours in logging.root.handlers and not (has_target or has_format):
        if options.get("level") is not None:
            logging.root.setLevel(options["level"])
        return
    # Make way for Python's function, which does nothing while the root logger has any handler.
    is_first = ours in logging.root.handlers
    logging.root.removeHandler(ours)
    # Handlers that were only added, such as that of a log service, do not prevent the first call.
    added = list(logging.root.handlers) if is_first and not options.get("force") else []
    for handler in added:
        logging.root.removeHandler(handler)
    _basic_config(**options)
    for handler in added:
        logging.root.addHandler(handler)


def _is_not_printed(ours: logging.Handler, record: logging.LogRecord) -> bool:
    """Whether no other handler of the root logger prints *record* on the console."""
    return not any(
        handler is not ours and record.levelno >= handler.level and _is_console(handler)
        for handler in logging.root.handlers
    )


def _is_console(handler: logging.Handler) -> bool:
    if isinstance(handler, logging.StreamHandler):
        return handler.stream in (sys.stdout, sys.stderr)
    return type(handler).__name__ == "RichHandler"


def _ids_of(record: logging.LogRecord) -> dict[str, object]:
    """The fields that say which task and trace the record belongs to."""
    fields = {name: getattr(record, name, None) for name in TASK_FIELDS}
    if ids := current_ids():
        fields["trace_id"], fields["span_id"] = ids
    return {name: value for name, value in fields.items() if value is not None}


def _extra_of(record: logging.LogRecord) -> dict[str, object]:
    named = ((str(key), value) for key, value in extra_fields(record))
    return {name: _for_json(value) for name, value in named if not name.startswith("_")}


def _traceback(formatter: logging.Formatter, record: logging.LogRecord) -> str:
    """The exception, whose text may come with the record, and the stack of `stack_info=True`."""
    raised = record.exc_text
    if record.exc_info and not raised:
        raised = formatter.formatException(record.exc_info)
    return "\n".join(filter(None, (raised, record.stack_info)))


def _for_json(value: object) -> object:
    """Return *value* as JSON data. A value that JSON cannot represent becomes text."""
    try:
        return json.loads(json.dumps(value, default=str, allow_nan=False))
    except Exception:  # noqa: BLE001 - The user's class may raise any error.
        return reprlib.repr(value)
