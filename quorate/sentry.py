"""Reports the failures of tasks to Sentry: `sentry_sdk.init(integrations=[QuorateIntegration()])`.

The worker gives each run its own scopes (`runs/sentry_scopes.py`), and then calls `around`.
"""

from __future__ import annotations

import asyncio
import inspect
from typing import TYPE_CHECKING

import sentry_sdk
from sentry_sdk.integrations import Integration
from sentry_sdk.utils import capture_internal_exceptions, event_from_exception

from quorate.worker.context import Context, NotStarted
from quorate.worker.exceptions import RaisedInProcess, frames_of_handler
from quorate.worker.retry import Retry
from quorate.worker.runs.sentry_scopes import IDENTIFIER

if TYPE_CHECKING:
    from sentry_sdk.types import Event, Hint

_FAILURES_LOGGER = "quorate.worker.executor"


class QuorateIntegration(Integration):
    """Reports each exception that fails an attempt, with the task's id, type, queue and attempt.

    `Retry`, stopped runs, and tasks that could not be started are not reported.
    """

    identifier = IDENTIFIER

    def __init__(self) -> None:
        # The application's module that calls `sentry_sdk.init`, or None if it cannot be imported.
        # Handlers' processes import it, which sets Sentry up there too.
        self.module = _module_being_imported()

    @staticmethod
    def setup_once() -> None:
        """Do nothing: workers ask Sentry's client for this integration."""

    def around(self, context: Context) -> _Reporting:
        """Describe the run in its scope, and return a context manager that reports its failure."""
        scope = sentry_sdk.Scope.get_isolation_scope()
        scope.set_new_propagation_context()  # Otherwise all runs would be one trace.
        scope.set_transaction_name(context.type, source="task")
        scope.set_tag("task_id", context.task_id)
        scope.set_tag("task_type", context.type)
        scope.set_tag("queue", context.queue)
        scope.set_tag("attempt", context.attempt)
        scope.add_event_processor(_unless_logged_failure)
        return _Reporting(context, processes_report=self.module is not None)


class _Reporting:
    """Reports the exception that leaves its block, unless the handler's process has done so."""

    def __init__(self, context: Context, *, processes_report: bool) -> None:
        self._context = context
        self._processes_report = processes_report

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _frames: object) -> None:
        if error is None or isinstance(error, Retry | NotStarted):
            return
        is_stop = isinstance(error, asyncio.CancelledError | GeneratorExit)
        if is_stop and self._context.cancelled.reason is not None:
            return
        with capture_internal_exceptions():
            if not isinstance(error.__cause__, RaisedInProcess):
                _report(error)
            elif not self._processes_report:
                _report_text(error, error.__cause__)


def _report(error: BaseException) -> None:
    raised = (type(error), error, frames_of_handler(error))
    event, hint = event_from_exception(raised, mechanism={"type": IDENTIFIER, "handled": False})
    sentry_sdk.capture_event(event, hint=hint)


def _report_text(error: BaseException, raised: RaisedInProcess) -> None:
    """Report the failure of a handler in whose process Sentry is not set up."""
    type_ = raised.description["type"].rpartition(".")[2]
    value = {
        "type": type_,
        "value": str(error).removeprefix(f"{type_}: "),
        "mechanism": {"type": IDENTIFIER, "handled": False},
    }
    extra = {"traceback": raised.description["traceback"]}
    sentry_sdk.capture_event({"level": "error", "exception": {"values": [value]}, "extra": extra})


def _unless_logged_failure(event: Event, hint: Hint) -> Event | None:
    """Drop the event that Sentry makes of the worker's log line, which repeats the report."""
    record = hint.get("log_record")
    return None if record is not None and record.name == _FAILURES_LOGGER else event


def _module_being_imported() -> str | None:
    """The innermost module whose top-level code is running, unless that is the main one."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    name = None if frame is None else frame.f_globals.get("__name__")
    return None if name == "__main__" else name
