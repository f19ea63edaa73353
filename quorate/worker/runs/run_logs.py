"""The log records of a worker: they name their task, show no secret, and cannot harm the worker.

It formats nothing: `quorate/logs.py` does, or the user's own configuration.

All of this needs a wrapper around `Logger.handle`, which all records of all loggers pass. A record
factory would not do, because `extra={"attempt": …}` raises if a record has that attribute.
"""

from __future__ import annotations

import contextlib
import contextvars
import logging
import queue
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial

from quorate.client.credentials import Credentials
from quorate.client.current_run import current_run, log_fields
from quorate.conversion.scrubbing import NO_RUN, OWN, RunSecrets, run_secrets
from quorate.logs import TASK_FIELDS, extra_fields, formatter_for, may_block
from quorate.runtime.terminal import echo_text
from quorate.worker.context import Context
from quorate.worker.outcomes import CANCELLED, STOPPED, Completed, Failed, Outcome, Suspended
from quorate.worker.runs.wrapped_methods import Method, WrappedMethod
from quorate.worker.task_log import SECRETS_FIELD

BACKLOG_MAX = 1_000  # How many records may wait for the log thread.
FLUSH_SECONDS = 5.0  # How long a worker that ends waits for the log thread.

log = logging.getLogger(__name__)

_Job = Callable[[], None]


@dataclass(slots=True)
class _Wrapping:
    marks_all: bool = False
    backlog: queue.SimpleQueue[_Job | None] | None = None  # The jobs of the log thread.


def _wrap(original: Method) -> Method:
    return lambda logger, record: _handle(original, logger, record)


_wrapping = _Wrapping()
# It gives each record of a run the attributes `task_id`, `task_type` and `attempt`. What a log
# handler raises for one of Quorate's own records is only printed.
LOGGER_HANDLE = WrappedMethod(logging.Logger, "handle", _wrap)


def mark_all_records() -> None:
    """In a worker's own process, let any format use those attributes: None outside runs."""
    _wrapping.marks_all = True
    Credentials().mask_as_own()  # A module may log the environment while it is imported.
    LOGGER_HANDLE.keep()


@contextlib.contextmanager
def log_thread() -> Iterator[None]:
    """Pass Quorate's records to the user's log handlers on a thread, not on the event loop.

    A handler that sends mail would block the loop, and Django refuses to write to a table there.
    """
    backlog = _wrapping.backlog = queue.SimpleQueue()
    thread = threading.Thread(target=_run_jobs, args=(backlog,), name="quorate-log", daemon=True)
    thread.start()
    try:
        yield
    finally:
        _wrapping.backlog = None
        backlog.put(None)
        thread.join(FLUSH_SECONDS)


def after_pending_records(job: _Job) -> None:
    """Call *job* once the log handlers have had all earlier records, on the log thread if any."""
    if (backlog := _wrapping.backlog) is None:
        job()
    else:
        backlog.put(job)


def log_end(level: int, context: Context, outcome: Outcome, seconds: float) -> None:
    """Log the end of a run, except for failures and timeouts, which are logged elsewhere."""
    counts = context.cancelled.reason in (None, "cancelled") or context.cancelled.is_merely_late
    if isinstance(outcome, Completed) and counts:
        how = "completed in"
    elif outcome in (STOPPED, CANCELLED) and context.cancelled.reason == "cancelled":
        how = "was cancelled after"
    elif isinstance(outcome, Failed) and outcome.is_snooze:
        how = "asked to run again later, after"
    elif isinstance(outcome, Suspended):
        how = "waits for its steps after" if outcome.call == "suspend" else "restarts after"
    else:
        return
    took = f"{seconds * 1000:.0f} ms" if seconds < 1 else f"{seconds:.1f} s"
    task = f"task {context.task_id} of type {context.type}"
    log.log(level, "%s %s %s", task, how, took, extra=log_fields(context))


def _handle(original: Method, logger: logging.Logger, record: logging.LogRecord) -> None:
    """Replaces `Logger.handle`: scrubs the record, names its task, and passes it on."""
    # `context.log` puts the secrets into the record, as its thread may lack the run's variables.
    if (secrets := vars(record).pop(SECRETS_FIELD, run_secrets.get())) is not NO_RUN:
        _scrub(record, secrets)
    elif OWN.has_values and logger is not log:  # This module logs each task, and only its id.
        _scrub(record, OWN)
    if (run := current_run.get()) is not None:
        for name, value in log_fields(run).items():
            if getattr(record, name, None) is None:
                setattr(record, name, value)
    elif _wrapping.marks_all:
        for name in TASK_FIELDS:
            vars(record).setdefault(name, None)
    # Handlers write to `quorate.task`, so they get its errors as they get those of their loggers.
    if not logger.name.startswith("quorate.") or logger.name == "quorate.task":
        original(logger, record)
        return
    job = partial(_guarded, partial(original, logger, record), record)
    backlog = _wrapping.backlog
    if backlog is not None and backlog.qsize() < BACKLOG_MAX and may_block(logger):
        backlog.put(partial(contextvars.copy_context().run, job))
    else:
        job()


def _scrub(record: logging.LogRecord, secrets: RunSecrets) -> None:
    """Replace the parts of *record* that show a secret. The others keep their objects."""
    for name, value in extra_fields(record):
        vars(record)[name] = secrets.scrub_value(value)
    try:
        message = record.getMessage() if record.args else record.msg
    except Exception:  # noqa: BLE001 - Python would print the arguments that do not fit.
        message = (record.msg, record.args)
    if (scrubbed := secrets.scrub_value(message)) is not message:
        record.msg, record.args = scrubbed, ()
    if record.exc_info:
        with contextlib.suppress(Exception):  # Then no formatter can show it either.
            text = record.exc_text or logging.Formatter().formatException(record.exc_info)
            if (scrubbed := secrets.scrub(text)) != text:
                record.exc_info, record.exc_text = None, scrubbed


def _guarded(handle: _Job, record: logging.LogRecord) -> None:
    try:
        handle()
    except (Exception, SystemExit) as error:  # noqa: BLE001 - The user's code may raise any error.
        with contextlib.suppress(Exception):
            message = f"a log handler raised {error!r} for the next record"
            note = log.makeRecord(log.name, logging.ERROR, __file__, 0, message, (), None)
            echo_text("\n".join(map(formatter_for("worker").format, (note, record))), err=True)


def _run_jobs(backlog: queue.SimpleQueue[_Job | None]) -> None:
    for job in iter(backlog.get, None):
        job()
        del job  # Its record may have an exception, and with that a handler's variables.
