"""The process that runs handlers made with `process=True`, one task at a time.

It receives tasks from the worker over a socket and returns their outcomes. It exits when the socket
closes. The worker stops a task by killing this process, which then cannot close its resources.
"""

from __future__ import annotations

import asyncio
import contextvars
import faulthandler
import logging
import os
import socket
import sys
import threading
import traceback
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Any, cast

import msgpack

from quorate.base.system.sockets import inherited_socket
from quorate.client.current_run import current_run
from quorate.client.defaults import adopt_parent_cluster
from quorate.client.middleware import Middleware, entered
from quorate.conversion.scrubbing import OWN, RunSecrets, remember, run_secrets
from quorate.conversion.values import simplified
from quorate.logs import configure_logging
from quorate.protocol.wire import timestamps
from quorate.runtime.child_process import hold_on_to_parent
from quorate.runtime.signals import ignore_sigterm
from quorate.runtime.terminal import prepare_log_output
from quorate.worker.context import Context, NotStarted
from quorate.worker.exceptions import message_of
from quorate.worker.handler import Handler
from quorate.worker.loading import flask_context
from quorate.worker.loading.modules import import_module
from quorate.worker.outcomes import CANCELLED, Completed, Outcome, Suspended, exited, failure
from quorate.worker.processes.process_pool import Place, ProcessSetup
from quorate.worker.processes.process_resources import named_by
from quorate.worker.resources import Resource
from quorate.worker.runs.calling import Returned, completed, with_steps
from quorate.worker.runs.garbage import GARBAGE, free_variables
from quorate.worker.runs.kept_logs import keep_logs
from quorate.worker.runs.open_resources import ProcessResources
from quorate.worker.runs.run_logs import mark_all_records
from quorate.worker.runs.run_meta import RunMeta
from quorate.worker.runs.run_variables import portable
from quorate.worker.runs.sentry_scopes import in_own_scopes
from quorate.worker.runs.thread_pools import POOL_SUBMIT
from quorate.worker.runs.traces import continued
from quorate.worker.session.output import emitted, step_and_value
from quorate.worker.steps.shells.process_link import ProcessLink, ReplyReader

MESSAGE_BYTES_MAX = 256 << 20  # The largest JSON grows to 144 MiB as msgpack.
_CHUNK_BYTES = 256 * 1024

log = logging.getLogger(__name__)


def main(descriptor: int, process_name: str, level: str) -> None:
    """Run tasks until the worker closes its end of the socket."""
    # A service manager may send SIGTERM to all processes. Ignore it, because the worker decides
    # when this process ends.
    ignore_sigterm()
    hold_on_to_parent()
    prepare_log_output()
    faulthandler.enable(2)  # Otherwise a segmentation fault leaves no trace.
    adopt_parent_cluster()
    configure_logging(f"{process_name}/{os.getpid()}", level=level)
    mark_all_records()
    POOL_SUBMIT.keep()
    with inherited_socket(descriptor) as connection:
        messages = _messages(connection)
        setup: ProcessSetup | None = next(messages, None)
        if setup is None:
            return
        replies = ReplyReader(setup["answers"], replays=setup.get("replays", 0))
        lock = threading.Lock()
        with closing(ProcessResources(setup.get("replaced", ()))) as resources:
            for module, name, fields, arguments in messages:
                if fields is None:  # A request to prepare for this handler, without a task.
                    is_prepared = _prepare((module, name), setup, resources)
                    _Reporter(connection, lock, token=None).send("ready", is_prepared)
                    continue
                reporter = _Reporter(connection, lock, fields["lease_token"])
                reporter.send("begun")
                trace, key_id = fields.pop("trace", None), fields.pop("key_id", None)
                OWN.keep(*fields.pop("own_secrets", ()))
                context = reporter.context(fields, resources, replies)
                # Set outside the run, because its failure is described after it.
                context._secrets = RunSecrets()
                run_secrets.set(context._secrets)
                if key_id is not None:
                    remember(arguments, key_id)
                around: list[Middleware[Context]] = [partial(continued, trace), in_own_scopes]
                if setup.get("keeps_logs"):
                    around.insert(0, reporter.keep_logs)
                inside = [reporter.send_variables] if setup.get("middleware") else []
                outcome = _run((module, name), context, arguments, setup, around, inside)
                # Failures, steps and batches may leave reference cycles. Drop the references to
                # the run first, so that a collection can free them.
                is_clean = type(outcome) is Completed and not (context._workflow or context.items)
                replies.link = None
                del context, arguments
                if not is_clean:
                    GARBAGE.collect_if_grown()
                reporter.finish(outcome)
                del outcome


def _prepare(place: Place, setup: ProcessSetup, resources: Mapping[Resource[Any], Any]) -> bool:
    """Import a handler, and open the resources that its code names. Returns whether that worked."""
    # The run repeats what fails here, and reports the error.
    with suppress(BaseException):
        handler, _middleware = _load(place, setup)
        for resource in named_by(handler):
            _ = resources[resource]  # The first lookup opens it.
        return True
    return False


def _messages(connection: socket.socket) -> Iterator[Any]:
    unpacker = msgpack.Unpacker(max_buffer_size=MESSAGE_BYTES_MAX, strict_map_key=False)
    while chunk := connection.recv(_CHUNK_BYTES):
        unpacker.feed(chunk)
        yield from unpacker


class _Reporter:
    """Sends the messages of one run to the worker.

    Each message contains the run's lease token. If a handler's thread outlives the run, the worker
    uses the token to ignore that thread's messages. The lock prevents messages of several threads
    from being mixed.
    """

    def __init__(self, connection: socket.socket, lock: threading.Lock, token: int | None) -> None:
        self._connection = connection
        self._lock = lock
        self._token = token

    def context(
        self, fields: dict[str, Any], resources: Mapping[Resource[Any], Any], replies: ReplyReader
    ) -> Context:
        """Create the run's context, which sends all that the handler reports to the worker."""
        scheduled_for = timestamps.as_datetime(fields.pop("scheduled_for"))
        fields["meta"] = RunMeta(fields["meta"])
        lease = fields.pop("lease", {})
        return Context(
            **fields,
            _source=ProcessLink(replies, lease, partial(self.send, "steps")),
            _has_saved_steps=lease.get("steps") is not None,
            scheduled_for=scheduled_for,
            resources=resources,
            on_progress=lambda value: self.send("progress", value),
            on_checkpoint=lambda value: self.send("checkpoint", value),
            on_emit=self._emit,
        )

    def keep_logs(self, _context: Context) -> None:
        """A middleware: send the lines that the run logs."""
        keep_logs(partial(self.send, "line"))

    def send_variables(self, _context: Context) -> None:
        """A middleware: send the variables that other middleware has set, for the worker's logs."""
        for variable in portable():
            with suppress(OverflowError, TypeError, UnicodeError):  # msgpack has no such value.
                self.send("variable", variable)

    def finish(self, outcome: Outcome) -> None:
        """Send the outcome of the run."""
        if isinstance(outcome, Suspended):
            self.send("suspended", outcome.call, outcome.fields)
        elif outcome is CANCELLED:
            self.send("cancelled", None)
        elif isinstance(outcome, Completed):
            self.send("completed", outcome.result, outcome.unset)
        else:
            kind = "failed" if outcome.started else "not_started"
            details = (outcome.retry, outcome.interrupted, outcome.exception, outcome.choice)
            self.send(kind, outcome.error, *details, outcome.is_mistake)

    def _emit(self, item: Any) -> None:
        step, value = step_and_value(item)
        self.send("emit", [step, emitted(value)[0]])

    def send(self, *message: Any) -> None:
        """Send a message, which consists of its kind and its details."""
        packed = msgpack.packb((self._token, *message), default=simplified)
        with self._lock:
            self._connection.sendall(packed)


def _run(
    place: Place,
    context: Context,
    arguments: dict[str, Any],
    setup: ProcessSetup,
    around: Sequence[Middleware[Context]],
    inside: Sequence[Middleware[Context]],
) -> Outcome:
    """Run the handler. The program's middleware comes between *around* and *inside*."""
    try:
        # Import outside the run, so that later runs inherit the context variables that modules set.
        handler, user_middleware = _load(place, setup)
        # Check again, because this process may have imported a newer version of the handler than
        # the worker did.
        handler.check(arguments)
        middleware = (*around, flask_context.in_own_context, *user_middleware, *inside)
        return contextvars.copy_context().run(_call, handler, context, arguments, middleware)
    except SystemExit as error:
        return failure(exited(error))
    except asyncio.CancelledError as error:
        return CANCELLED if context.cancelled.reason == "cancelled" else failure(error)
    except BaseException as error:  # noqa: BLE001 - Any exception fails the attempt.
        failed = failure(error, advises=context.parent is None)
        free_variables(error)
        return failed


def _call(
    handler: Handler[..., Any],
    context: Context,
    arguments: dict[str, Any],
    middleware: Sequence[Middleware[Context]],
) -> Returned:
    current_run.set(context)
    with entered(middleware, context):
        cast("ProcessLink", context._source).has_called = True
        try:
            result = with_steps(partial(handler.call, context, arguments), context)
        except SystemExit as error:
            raise exited(error) from error
    return completed(result, context)


def _load(place: Place, setup: ProcessSetup) -> tuple[Handler[..., Any], list[Middleware[Context]]]:
    """Import the handler and the program's middleware.

    Raises:
        NotStarted: that failed, for example because a file has changed since the worker started.
    """
    try:
        handler = _find(*place)  # First, because its module may set up what the others need.
        for module in setup.get("modules", ()):
            import_module(module)
        user_middleware = [
            getattr(import_module(module), name) for module, name in setup.get("middleware", ())
        ]
    except NotStarted:
        raise
    except (Exception, SystemExit) as error:
        reason = f"{type(error).__name__}: {message_of(error)}{_line_of(error)}"
        raise NotStarted(f"the handler's process cannot import its modules: {reason}") from error
    return handler, user_middleware


def _line_of(error: BaseException) -> str:
    """Where in a module's own code *error* was raised. A SyntaxError says so itself."""
    frames = [f for f in traceback.extract_tb(error.__traceback__) if f.name == "<module>"]
    if not frames or isinstance(error, SyntaxError):
        return ""
    return f" ({frames[-1].filename}, line {frames[-1].lineno})"


def _find(module: str, name: str) -> Handler[..., Any]:
    target: Any = import_module(module)
    for part in name.split("."):
        target = getattr(target, part, None)
    if not isinstance(target, Handler):
        raise NotStarted(f"{module}.{name} is not a @task handler that a process can import")
    return target


if __name__ == "__main__":
    sys.exit("this module is started by a worker and cannot be run directly")
