"""Connects the steps of a handler with `process=True` to its worker.

Calls go over the process's socket, in order with what the handler emits. Replies and notices come
back over a second socket, which a thread of the process reads while the handler runs.
"""

from __future__ import annotations

import asyncio
import contextvars
import itertools
import threading
from collections.abc import Callable, Sequence
from functools import cached_property, partial
from typing import Any

import msgpack

from quorate.base.system.sockets import inherited_socket
from quorate.base.values.constants import LARGE_BYTES_MAX
from quorate.worker.context import Context
from quorate.worker.session.actions import Object, OnReply
from quorate.worker.steps.core.journal import is_resumed
from quorate.worker.steps.running.engine import Engine
from quorate.worker.steps.running.link import RunLink
from quorate.worker.steps.running.saving import Pending, Reply, ReportKind, Shared, await_reply
from quorate.worker.steps.shells.threads import ThreadShell
from quorate.worker.steps.versions import rules_of
from quorate.worker.steps.workflow import Workflow

_CHUNK_BYTES = 256 * 1024


class Relay:
    """The worker's end, for one run."""

    def __init__(self, link: RunLink, writer: asyncio.StreamWriter) -> None:
        self._link = link
        self._writer = writer
        self._calls: dict[int, asyncio.Task[None]] = {}

    def receive(self, kind: str, number: int = 0, *call: Any) -> None:
        """Handle a message of `ProcessLink`."""
        if kind == "listen":
            self._link.listen(partial(self._send, None))
        elif kind == "tell":
            self._link.tell(*call)
        elif kind == "call":
            calling = self._call(number, *call)
            self._calls[number] = asyncio.create_task(calling, context=contextvars.Context())
        elif (given_up := self._calls.pop(number, None)) is not None:  # The kind is "give up".
            given_up.cancel()

    def close(self) -> None:
        """Give up the calls in flight."""
        for call in self._calls.values():
            call.cancel()

    async def _call(self, number: int, name: str, body: Object, extras: Object) -> None:
        self._send(number, await await_reply(self._link.call, name, body, extras))
        del self._calls[number]

    def _send(self, number: int | None, content: object) -> None:
        """Send the reply to the call *number*, or a notice if *number* is None."""
        # A stop kills the process. If it heard of the stop before, it would report an outcome.
        if content != "stop" and not self._writer.is_closing():
            self._writer.write(msgpack.packb((self._link.lease["lease_token"], number, content)))


class ReplyReader:
    """The process's end of the second socket. Its thread starts with the first step."""

    def __init__(self, descriptor: int, *, replays: int) -> None:
        self.link: ProcessLink | None = None  # That of the current run.
        self._socket = inherited_socket(descriptor)
        self._replays = replays
        self._unpacker = msgpack.Unpacker(max_buffer_size=4 * LARGE_BYTES_MAX)

    @cached_property
    def shared(self) -> Shared:
        """What the runs of this process have in common."""
        loop = asyncio.SelectorEventLoop()  # The default loop of Windows cannot `add_reader`.
        contextvars.Context().run(loop.add_reader, self._socket, self._read)
        threading.Thread(target=loop.run_forever, name="quorate-steps", daemon=True).start()
        return Shared(loop, self._replays)

    def _read(self) -> None:
        chunk = self._socket.recv(_CHUNK_BYTES)
        if not chunk:
            asyncio.get_running_loop().remove_reader(self._socket)
        self._unpacker.feed(chunk)
        for message in self._unpacker:
            if (link := self.link) is not None:
                link.receive(*message)


class ProcessLink:
    """The link of one run in the process. Create it on the handler's thread."""

    def __init__(self, reader: ReplyReader, lease: Object, send: Callable[..., None]) -> None:
        self._reader = reader
        self._lease = lease
        self._send = send
        self._root = threading.current_thread()
        self._numbers = itertools.count()
        self._calls: dict[int, asyncio.Future[Reply]] = {}
        self._engine: Engine | None = None
        self._reported: set[ReportKind] = set()
        self.has_called = False  # Whether the handler itself has begun, and not only middleware.
        self.sorts_sets = rules_of(lease).sorts_sets
        reader.link = self

    def open_workflow(self, context: Context) -> Workflow:
        """Create the steps of the run."""
        lease = {**self._lease, "id": context.task_id}
        engine = self._engine = Engine(context, lease, self._root, self, self._reader.shared)
        workflow = Workflow(context, ThreadShell(engine), engine, lease.get("depends_on") or ())
        self._send("listen")
        return workflow

    @property
    def is_resumed(self) -> bool:
        """Whether the handler is running, and an earlier run has come to a step."""
        return self.has_called and is_resumed(self._lease.get("steps"))

    @property
    def refused_effects(self) -> Sequence[str]:
        """What the handler must not send between its steps, once it has been called."""
        return rules_of(self._lease).refused_effects if self.has_called else ()

    def warn(self, text: str) -> None:
        """Let the worker give the task a warning when the run ends. Only the first one counts."""
        self.tell("warning", text)

    def tell(self, kind: ReportKind, value: Any = None) -> None:
        """Tell the worker something about the run."""
        if kind not in self._reported:
            self._reported.add(kind)
            self._send("tell", 0, kind, value)  # The 0 stands in for the number of a call.

    def call(self, name: str, body: Object, extras: Object, on_reply: OnReply) -> Pending:
        """Let the worker make a call."""

        async def report() -> None:
            on_reply(*await self._call(name, body, extras))

        return asyncio.create_task(report())

    async def _call(self, name: str, body: Object, extras: Object) -> Reply:
        number = next(self._numbers)
        try:
            self._send("call", number, name, body, extras)
        except (TypeError, ValueError, OverflowError) as error:  # It cannot be serialized.
            return 422, {"detail": str(error)}  # Refuse it as a node would.
        self._calls[number] = asyncio.get_running_loop().create_future()
        try:
            return await self._calls[number]
        finally:
            if self._calls.pop(number, None) is not None:
                self._send("give up", number)

    def receive(self, token: int, number: int | None, content: Any) -> None:
        """Handle a reply or a notice, unless it is for an earlier run."""
        # 1. The worker sends a reply or a notice just as a run ends.
        # 2. The process reads it during its next run, which numbers its calls from 0 again.
        # 3. Only the lease's token tells the two runs apart.
        if self._engine is None or token != self._engine.context.lease_token:
            return
        if number is None:
            self._engine.notify(content)
        elif (reply := self._calls.pop(number, None)) is not None and not reply.done():
            reply.set_result(content)
