"""A pool of processes for handlers made with `process=True`, started on demand and reused.

To stop a handler, its process is killed together with its child processes. A task uses no attempt
because a process died before its run, or was slow to start.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
import sys
from collections import Counter
from collections.abc import Iterable
from typing import Any, Self, TypedDict

import msgpack

from quorate.base.errors import ConfigurationError
from quorate.base.system.children import Process, start_python
from quorate.base.system.descendants import kill, kill_with_descendants, suspend_descendants
from quorate.base.system.process_status import resident_bytes
from quorate.base.system.signals import name_of
from quorate.base.system.sockets import socket_pair
from quorate.client.defaults import variables_for_child
from quorate.conversion.scrubbing import OWN
from quorate.runtime.child_process import PARENT_VARIABLE
from quorate.tracing.active import carried
from quorate.worker.context import Context, GiveUp, NotStarted, found_mistake
from quorate.worker.exceptions import RaisedInProcess
from quorate.worker.handler import Handler
from quorate.worker.kept_values import marked
from quorate.worker.outcomes import GivenBack, ProcessFailedError, Suspended, is_stopped
from quorate.worker.retry import Retry
from quorate.worker.runs.run_variables import adopt
from quorate.worker.session import watch_board
from quorate.worker.session.output import OfStep, RunOutput
from quorate.worker.steps.running.link import RunLink
from quorate.worker.steps.shells.process_link import Relay

MESSAGE_BYTES_MAX = 256 << 20  # The largest JSON grows to 144 MiB as msgpack.
END_SECONDS = 2.0  # How long an idle process may take to exit, including its modules' cleanup.
# The share of a task's timeout that the start of a process may use. After a longer start, the task
# returns to its queue, and gets its whole timeout with its next lease.
START_SHARE_MAX = 0.1
STUCK_SECONDS = 600.0  # A process that starts for longer is killed when a run is stopped.
FAILURES_MAX = 3  # In a row, of one handler. A bad input may have ruined a library's state.
_CHUNK_BYTES = 256 * 1024
# The fields of a lease that a run's steps need.
_STEP_FIELDS = (
    "steps", "depends_on", "replay", "other_code_was_cut_off", "failed_starts", "match_steps",
    "renamed_steps", "in_process", "refusal", "pauses", "attempts_stated",
)  # fmt: skip
# The fields of a `Context` that are sent to the process without conversion.
_CONTEXT_FIELDS = (
    "task_id", "type", "queue", "attempt", "max_attempts", "deliveries", "tenant", "key", "parent",
    "lease_token", "traceparent", "tracestate", "baggage", "waited_seconds", "last_checkpoint",
    "_is_origin", "_origin_tenant", "_first_attempt", "_created_at", "_pauses",
)  # fmt: skip
# The new process runs this code, which gives it the worker's `sys.path`. Starting it with
# `python -m` would put the working directory first in `sys.path`.
_BOOT = (
    "import json, sys; sys.path[:] = json.loads(sys.argv[1]);"
    " from quorate.worker.processes.handler_process import main;"
    " main(int(sys.argv[2]), *sys.argv[3:])"
)
_TIMEOUT_EXPIRED = "subprocess.TimeoutExpired"

log = logging.getLogger(__name__)

Place = tuple[str, str]  # A module, and a name in it.


class ProcessSetup(TypedDict, total=False):
    """What a handler's process must know of its worker. It is the first message that it gets."""

    modules: list[str]  # To import besides those of the handlers and the middleware.
    middleware: list[Place]
    replaced: list[str]  # The names of the resources that the worker replaces.
    keeps_logs: bool
    replays: int
    answers: int  # The descriptor of the socket for `steps/shells/process_link.py`.


class Processes:
    """A worker's handler processes, one for each concurrent `run`.

    A process is replaced after *runs_max* runs, or if it uses more than *memory_bytes_max* bytes
    after a run. None means no limit. It is also replaced after `FAILURES_MAX` failures.
    """

    def __init__(
        self,
        name: str,
        *,
        runs_max: int | None = None,
        memory_bytes_max: int | None = None,
        setup: ProcessSetup | None = None,
    ) -> None:
        for limit, value in (("runs", runs_max), ("memory_bytes", memory_bytes_max)):
            if value is not None and value < 1:
                raise ConfigurationError(f"process_{limit}_max must be at least 1, not {value}")
        self._name = name
        self._setup = setup or {}
        self._runs_max = runs_max
        self._memory_bytes_max = memory_bytes_max
        self._idle: list[_Process] = []
        self._ending: set[asyncio.Task[None]] = set()
        self._is_closed = False

    async def run(
        self,
        handler: Handler[..., Any],
        context: Context,
        arguments: dict[str, Any],
        output: RunOutput | None = None,
        *,
        timeout_seconds: float | None = None,
        link: RunLink | None = None,
    ) -> Any:
        """Run the handler and return its result. Cancelling this kills the process.

        Raises:
            GiveUp: the handler raised it, or cannot run in a process at all.
            Retry: the handler raised it.
            NotStarted: no process could be started, or it cannot import the handler, or that does
                not take these arguments.
            GivenBack: starting a process takes too much of the task's *timeout_seconds*.
            ProcessFailedError: the handler raised an exception, or its process died.
        """
        module = handler.function.__module__
        if module == "__main__":
            raise found_mistake(
                f"the handler of {handler.name!r} is in the main module, which handler"
                " processes cannot import: move it to another module"
            )
        place = (module, handler.function.__qualname__)
        while True:
            process = self._take(place) or await _Process.start(self._name, self._setup)
            has_run = process.runs > 0
            try:
                if not process.is_ready_for(place):
                    await _prepare(process, place, timeout_seconds)
                result = await process.run(place, context, arguments, output, link)
            except _DiedBeforeRun as error:
                if not has_run:  # A process that never worked points at the code, so do not loop.
                    raise NotStarted(str(error)) from None
                log.warning("replacing idle handler process %d: %s", process.pid, error)
                continue
            except BaseException as error:
                process.failures[place] += _is_failure(error)
                is_broken = not process.is_idle or process.is_stuck or _is_subprocess_timeout(error)
                if not is_broken and not self._is_closed:
                    self._keep(process)
                else:
                    await asyncio.shield(process.kill())
                raise
            del process.failures[place]
            if process.is_idle:  # Otherwise the run has retired it, and it is killed already.
                self._keep(process)
            return result

    async def start_for(self, handlers: Iterable[Handler[..., Any]]) -> bool:
        """Start an idle process. Returns whether it has the handlers and their resources ready."""
        try:
            self._idle.append(process := await _Process.start(self._name, self._setup))
        except NotStarted:
            return False
        with contextlib.suppress(_DiedBeforeRun):
            for h in handlers:
                await process.prepare((h.function.__module__, h.function.__qualname__))
            if process.has_prepared_all:
                return True
        await process.end()
        self._idle.remove(process)
        return False

    async def close(self) -> None:
        """Stop the idle processes. Call this only after all runs have ended."""
        self._is_closed = True
        await asyncio.gather(*self._ending, *(process.end() for process in self._idle))
        self._idle.clear()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_raised: object) -> None:
        await self.close()

    def _take(self, place: Place) -> _Process | None:
        """Take the idle process that can run the handler soonest, if there is any."""
        if not self._idle:
            return None
        if not self._idle[-1].is_ready_for(place):
            self._idle.sort(key=lambda idle: (idle.is_ready_for(place), place in idle.places))
        return self._idle.pop()

    def _keep(self, process: _Process) -> None:
        """Keep *process* for the next run, or end it in the background if it reached a limit."""
        reason = self._reason_to_replace(process)
        if reason is None:
            self._idle.append(process)
            return
        log.info("replacing handler process %d after %s", process.pid, reason)
        ending = asyncio.create_task(process.end())
        self._ending.add(ending)
        ending.add_done_callback(self._ending.discard)

    def _reason_to_replace(self, process: _Process) -> str | None:
        if FAILURES_MAX in process.failures.values():
            return f"{FAILURES_MAX} failures in a row"
        if self._runs_max is not None and process.runs >= self._runs_max:
            return f"{process.runs} runs"
        if self._memory_bytes_max is not None and process.runs > 0:
            used = resident_bytes(process.pid)
            if used > self._memory_bytes_max:
                return f"a run that left the process with {used:,} bytes of memory"
        return None


async def _prepare(process: _Process, place: Place, timeout_seconds: float | None) -> None:
    """Wait until *process* is ready. Raises `GivenBack` if that uses too much of the timeout."""
    if timeout_seconds is None or process.is_stuck:
        await process.prepare(place)
        return
    loop = asyncio.get_running_loop()
    affordable_until = loop.time() + timeout_seconds * START_SHARE_MAX
    # Keep the task for a while anyway, because it would otherwise come back again and again.
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_seconds / 2):
            await process.prepare(place)
    if loop.time() > affordable_until or not process.is_ready_for(place):
        why = "the start of its process would count towards its timeout"
        raise GivenBack(why, has_started=False)


def _is_failure(error: BaseException) -> bool:
    if isinstance(error, Retry):
        return error.counts
    # A process that was replaced for its slow start would never become ready.
    return isinstance(error, ProcessFailedError | GiveUp) and not isinstance(error, GivenBack)


def _is_subprocess_timeout(error: BaseException) -> bool:
    """Whether `subprocess.run` has timed out. It kills only its own child, such as a shell."""
    cause = error.__cause__
    return isinstance(cause, RaisedInProcess) and cause.description["type"] == _TIMEOUT_EXPIRED


class _DiedBeforeRun(Exception):
    """The process died before it began to run the task. The message says how."""


class _Process:
    """One process, and the worker's end of its socket."""

    def __init__(
        self,
        process: Process,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        replies: asyncio.StreamWriter,
    ) -> None:
        self.is_idle = True  # Whether the process can run another task.
        self.runs = 0  # How many runs the process has begun.
        self.failures: Counter[Place] = Counter()  # Of each handler, since its last success.
        self.places: set[Place] = set()  # The handlers that it was asked to prepare for.
        self.has_prepared_all = True  # Whether none of those has raised an error so far.
        self._preparing: list[float] = []  # When each unanswered request to prepare was sent.
        self._has_begun = False  # Whether it has begun the current run.
        self.pid = process.pid
        self._process = process
        self._exited = asyncio.create_task(self._wait())
        self._reader = reader
        self._writer = writer
        self._replies = replies
        self._unpacker = msgpack.Unpacker(max_buffer_size=MESSAGE_BYTES_MAX, strict_map_key=False)

    @classmethod
    async def start(cls, name: str, setup: ProcessSetup) -> Self:
        """Start an isolated process, so that only the worker gets Ctrl-C."""
        ours, theirs = socket_pair()
        our_replies, their_replies = socket_pair()
        setup = {**setup, "answers": their_replies.fileno()}
        level = logging.getLevelName(logging.getLogger().getEffectiveLevel()).lower()
        with theirs, their_replies:
            try:
                process = await start_python(
                    ("-c", _BOOT, json.dumps(sys.path), str(theirs.fileno()), name, level),
                    variables={**variables_for_child(), PARENT_VARIABLE: str(os.getpid())},
                    handles=(theirs.fileno(), their_replies.fileno()),
                )
            except OSError as error:
                ours.close()
                our_replies.close()
                raise NotStarted(f"cannot start a process: {error}") from error
        reader, writer = await asyncio.open_connection(sock=ours)
        writer.write(msgpack.packb(setup))
        _, replies = await asyncio.open_connection(sock=our_replies)
        return cls(process, reader, writer, replies)

    @property
    def is_stuck(self) -> bool:
        """Whether the process has been preparing for so long that it may never finish."""
        now = asyncio.get_running_loop().time()
        return bool(self._preparing) and now - self._preparing[0] > STUCK_SECONDS

    def is_ready_for(self, place: Place) -> bool:
        """Whether the process would begin a run of this handler at once."""
        return place in self.places and not self._preparing

    async def prepare(self, place: Place) -> None:
        """Let the process import the handler. If cancelled, a later call resumes the wait."""
        self._has_begun = False
        if place not in self.places:
            self.places.add(place)
            self._preparing.append(asyncio.get_running_loop().time())
            self._send(*place, None, None)  # A message without a task asks it to prepare.
        while self._preparing:
            _token, kind, *values = await self._next_message()
            if kind == "ready":
                self.has_prepared_all &= all(values)
                del self._preparing[0]

    async def run(
        self,
        place: Place,
        context: Context,
        arguments: dict[str, Any],
        output: RunOutput | None,
        link: RunLink | None,
    ) -> Any:
        self.is_idle = self._has_begun = False
        fields = _fields_of(context)
        if trace := carried():
            fields["trace"] = trace
        if link is not None:
            fields["lease"] = {name: link.lease[name] for name in link.lease.keys() & _STEP_FIELDS}
        self._send(*place, fields, arguments)
        relay = None if link is None else Relay(link, self._replies)
        try:
            kind, values = await self._follow(context, output, relay)
        finally:
            if relay is not None:
                relay.close()
        if link is not None and "retire" in link.reports:
            await self.kill()  # A function that has timed out is still running in it.
        else:
            self.is_idle = True
        return _result(kind, values, context)

    async def _follow(
        self, context: Context, output: RunOutput | None, relay: Relay | None
    ) -> tuple[str, list[Any]]:
        """Pass on the messages of a run, and return the last one."""
        while True:
            token, kind, *values = await self._next_message()
            if token != context.lease_token:
                continue  # A thread or child process of an earlier handler sent this message.
            if kind == "begun":
                self._has_begun = True
                self.runs += 1
            elif kind == "steps" and relay is not None:
                relay.receive(*values)
            elif not await _forward(kind, values[0], context, output):
                return kind, values

    async def kill(self) -> int:
        """Kill the process and its child processes, wait for it, and return its exit status."""
        if self._process.returncode is None:
            kill_with_descendants(self.pid)
        status = await asyncio.shield(self._exited)
        self._writer.close()
        return status

    async def end(self) -> None:
        """Close the socket so that the process exits. Kill it after `END_SECONDS`."""
        self._writer.close()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(END_SECONDS):
                await self._process.wait()
        await self.kill()

    async def _wait(self) -> int:
        """Wait until the process exits, and return its status.

        If the process was running a handler, also kill the processes that the handler started. They
        may hold copies of the socket, and as long as any copy is open, the worker does not notice
        that the process has exited.
        """
        if board := watch_board.current:  # For a worker that ends too suddenly to do this.
            board.handler_processes.add(self.pid)
        status = await self._process.wait()
        if board:
            board.handler_processes.discard(self.pid)
        self._replies.close()
        if not self.is_idle or self._preparing:
            kill(suspend_descendants([self.pid]))
        return status

    def _send(self, *message: Any) -> None:
        # Reading would not show the exit if a child of an earlier handler still has the socket.
        if self._process.returncode is not None:
            self._writer.close()
            raise _DiedBeforeRun(_exit_reason(self._process.returncode, "began"))
        if not self._writer.is_closing():
            self._writer.write(msgpack.packb(message))

    async def _next_message(self) -> list[Any]:
        """Return the next message from the process.

        Raises:
            ProcessFailedError, _DiedBeforeRun: the process exited first.
        """
        while True:
            for message in self._unpacker:  # It yields nothing until a whole message is buffered.
                return list(message)
            try:
                chunk = await self._reader.read(_CHUNK_BYTES)
            except ConnectionError:
                chunk = b""
            if not chunk:
                status = await self.kill()
                if not self._has_begun:
                    raise _DiedBeforeRun(_exit_reason(status, "began"))
                reason = _exit_reason(status, "returned")
                raise ProcessFailedError(reason, interrupted=is_stopped(status))
            self._unpacker.feed(chunk)


def _result(kind: str, values: list[Any], context: Context) -> Any:
    """Return or raise what the last message of a run says."""
    if kind == "completed":
        return marked(*values)
    if kind == "suspended":
        return Suspended(*values)
    if kind == "cancelled":
        context.cancelled.set()
        raise asyncio.CancelledError
    error, may_retry, interrupted, exception, choice, is_mistake = values
    if kind == "not_started":
        raise NotStarted(error)
    cause = None if exception is None else RaisedInProcess(exception)
    if choice is not None:
        raise Retry.of_choice(error, choice) from cause
    if not may_retry:
        raise (found_mistake if is_mistake else GiveUp)(error) from cause
    raise ProcessFailedError(error, interrupted=interrupted) from cause


async def _forward(kind: str, value: Any, context: Context, output: RunOutput | None) -> bool:
    """Pass on what a running handler has reported. Return False if the message is its outcome."""
    match kind:
        case "progress":
            context.progress(value)
        case "checkpoint":
            context.checkpoint(value)
        case "emit":
            step, item = value
            context.emit(OfStep(step, item) if step else item)
            if output is not None:  # The handler waits as soon as its socket is full.
                await output.wait_while_full()
        case "variable":
            adopt(*value)
        case "line":
            if output is not None:
                output.keep_line(value)
        case _:
            return False
    return True


def _fields_of(context: Context) -> dict[str, Any]:
    fields = {name: getattr(context, name) for name in _CONTEXT_FIELDS}
    fields["meta"] = dict(context.meta)
    fields["scheduled_for"] = context.scheduled_for and context.scheduled_for.isoformat()
    if OWN.texts:
        fields["own_secrets"] = OWN.texts
    if context._secrets is not None and context._secrets.key_id is not None:
        fields["key_id"] = context._secrets.key_id  # The worker has decrypted some arguments.
    return fields


def _exit_reason(status: int, before: str) -> str:
    """Describe an exit that came *before* the handler "began" or "returned"."""
    if status >= 0:
        return f"the handler's process exited with status {status} before the handler {before}"
    return f"the handler's process was killed by {name_of(-status)}"
