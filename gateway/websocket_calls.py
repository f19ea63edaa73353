"""Runs the calls that arrive on one WebSocket connection. It does not use the socket itself.

A call runs the handler of the route with the same name. The submissions of one message share a
command. A *lone* submission is the only call in flight on its connection. The lone submissions of
different connections also share a command, if they have the same token.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Iterable, Iterator
from contextvars import copy_context
from itertools import groupby
from typing import cast

from quorate.gateway.access.permits import current_permit, set_permit
from quorate.gateway.resources import step_groups
from quorate.gateway.resources.catalogue import CALLS
from quorate.gateway.routing.calls import CONTENT_BYTES_MAX, FrameCall, Handler, run_handler
from quorate.gateway.schema import bulk, problems
from quorate.gateway.schema.outcomes import INDEX
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server.gathering import Group
from quorate.gateway.server.measurements import OTHER
from quorate.gateway.server.service import Service
from quorate.gateway.submitting import submit_groups
from quorate.gateway.submitting.submit_groups import Outcome
from quorate.protocol.wire import frames
from quorate.protocol.wire.encoding import Format, serialize
from quorate.protocol.wire.frames import FRAME_BYTES_MAX, CallFrame, CancelFrame, ClientFrame
from quorate.protocol.wire.offload import INLINE_BYTES_MAX, free_gradually, run_on_thread
from quorate.protocol.wire.send_buffer import SendBuffer
from quorate.tracing.active import attached

CALLS_MAX = 1_000  # Maximum number of unanswered calls on one connection.
SPLIT_BYTES_MAX = 256 << 10  # Longer messages are split into their frames on a thread.
PART_BYTES_MAX = 2 * INLINE_BYTES_MAX  # The most that is decoded and grouped together.
STOPPING = "the node is stopping: use another node"

_QUOTED_NAME_MAX = 64  # How much of a call's name a message quotes. The peer chooses the name.
_MSGPACK = Format.MSGPACK
_TOO_MANY = Problem(
    "overloaded", f"this connection has {CALLS_MAX:,} calls in flight, which is the limit"
)
_TOO_MANY_PACKED = frames.packed(_TOO_MANY.body())  # Packed once, because it is sent often.
# By call name: a function that says whether a call may join a group, and one that runs a group.
_GROUPED = {
    "submit": (submit_groups.fits, submit_groups.submit),
    "add_steps": (step_groups.fits, step_groups.save),
}

# A lone call: its connection, its frame, and the future that represents it in `_in_flight`.
_Lone = tuple["CallsInFlight", CallFrame, asyncio.Future[None]]

_log = logging.getLogger(__name__)


class CallsInFlight:
    """The unanswered calls of one connection. Their replies are put into *buffer*."""

    def __init__(self, service: Service, buffer: SendBuffer, token: str | None) -> None:
        self._service = service
        self._buffer = buffer
        self._permit = current_permit()
        # The key by which lone calls are grouped. Without a token, the permit itself serves.
        self._token = None if self._permit is None else token or self._permit
        self._context = copy_context()
        self._loop = asyncio.get_running_loop()
        self._in_flight: dict[int, asyncio.Future[None]] = {}  # By call number.
        self._gathered: Group[_Lone] | None = None  # The group of an unanswered lone call.
        self._cancelled: set[asyncio.Future[None]] = set()  # Cancelled, but not ended yet.
        # The asyncio tasks that each handle a group of calls.
        self._groups: set[asyncio.Task[None]] = set()
        self.is_leaving = False  # If true, new calls are refused.
        self.why_leaving = STOPPING

    @property
    def tasks(self) -> set[asyncio.Future[None]]:
        """The asyncio tasks that have not ended. The connection cancels them when it closes."""
        return {*self._in_flight.values(), *self._cancelled, *self._groups}

    async def wait_idle(self) -> None:
        """Wait until every call in flight is answered."""
        while running := [task for task in self._in_flight.values() if not task.done()]:
            await asyncio.gather(*running, return_exceptions=True)

    async def take(self, message: bytes) -> None:
        """Start the calls in a message. If the message is small, all its calls start at once.

        Raises:
            Misframed: the message breaks the protocol.
        """
        if self._gathered is not None:  # No call may overtake the lone call that waits.
            self._service.lone_calls.start(self._gathered)
        if len(message) <= INLINE_BYTES_MAX:
            calls = frames.read_calls(message)
            if len(calls) != 1 or self._in_flight or _group_of(calls[0]) != "submit":
                self._take_small(calls)
            else:
                self._gather(cast("CallFrame", calls[0]), len(message))
            return
        is_short = len(message) <= SPLIT_BYTES_MAX
        split = frames.split(message) if is_short else await run_on_thread(frames.split, message)
        for part in _parts(split):
            if len(part[0]) > INLINE_BYTES_MAX:
                await self._take_large(part[0])
            else:
                self._take_small(frames.read_calls(frames.message_of(part)))

    def _take_small(self, message: Iterable[ClientFrame]) -> None:
        for name, calls in groupby(message, _group_of):
            if name:
                self._begin_group(name, calls)
            else:
                for called in calls:
                    self._begin(called)

    async def _take_large(self, frame: bytes) -> None:
        number = frames.call_number(frame)
        try:
            if len(frame) > CONTENT_BYTES_MAX:  # A large frame may have too many values.
                await run_on_thread(bulk.refuse_too_many_packed, frame)
        except Problem as problem:
            self._reply_problem(number, problem)
        else:
            self._begin(await run_on_thread(frames.read_call, frame), is_large=True)

    def _begin(self, called: ClientFrame, *, is_large: bool = False) -> None:
        if isinstance(called, CallFrame):
            if self._admit(called.number):
                self._start(called, is_large=is_large)
        elif isinstance(called, CancelFrame):
            self._cancel(called.number)
        else:
            self._reply_problem(called.number, Problem("undecodable", called.reason))

    def _admit(self, number: int) -> bool:
        """Return whether a new call may start. If not, reply with the reason."""
        if number in self._in_flight:
            raise frames.number_in_use(number)
        if self.is_leaving:
            self._reply_problem(number, Problem("stopping", self.why_leaving))
            return False
        if len(self._in_flight) >= CALLS_MAX:
            self._service.measures.problem(_TOO_MANY.code)
            self._buffer.put(frames.packed_reply(number, _TOO_MANY.status, _TOO_MANY_PACKED, 0))
            return False
        return True

    def _start(
        self, called: CallFrame, handler: Handler | None = None, *, is_large: bool = False
    ) -> None:
        answering = self._run_call(called, handler, is_large=is_large)
        self._in_flight[called.number] = asyncio.Task(answering, loop=self._loop, name="call")

    def _begin_group(self, name: str, calls: Iterable[ClientFrame]) -> None:
        """Start several calls of the operation *name* in one asyncio task."""
        # The list is filled below, before the task first runs. `_in_flight` needs the task first.
        admitted: list[CallFrame] = []
        task = asyncio.Task(self._run_group(name, admitted), loop=self._loop, name="calls")
        self._groups.add(task)
        for called in calls:
            if isinstance(called, CallFrame) and self._admit(called.number):
                admitted.append(called)
                self._in_flight[called.number] = task

    async def _run_group(self, name: str, calls: list[CallFrame]) -> None:
        started = self._service.now()
        outcomes = await self._commit(name, calls)
        seconds = self._service.now() - started
        task = asyncio.current_task(self._loop)
        self._groups.discard(task)
        for called, outcome in zip(calls, outcomes, strict=True):
            if self._in_flight.get(called.number) is task:  # Otherwise it was cancelled.
                self._finish(called, outcome, seconds)

    def _gather(self, called: CallFrame, size: int) -> None:
        """Let a lone submission join those of other connections with the same token."""
        if self._admit(called.number):
            replied = self._in_flight[called.number] = self._loop.create_future()
            self._gathered = self._service.lone_calls.add(
                (self, called, replied), self._token, size, self._run_gathered
            )

    async def _run_gathered(self, group: Group[_Lone]) -> None:
        """Answer the calls of all connections in *group*, even if this one has ended."""
        self._service.lone_calls.close(group)
        outcomes = await self._commit("submit", [called for _, called, _ in group.requests])
        seconds = self._service.now() - group.started
        for (owner, called, replied), outcome in zip(group.requests, outcomes, strict=True):
            if owner._gathered is group:
                owner._gathered = None
            if not replied.cancelled():
                replied.set_result(None)
                owner._context.run(owner._finish, called, outcome, seconds)

    def _commit(self, name: str, calls: list[CallFrame]) -> Awaitable[list[Outcome]]:
        _fits, run = _GROUPED[name]
        if self._permit is not None:
            try:
                set_permit(self._permit.acting_as(CALLS[name].roles))
            except Problem:  # Then `run` finds that the caller lacks the role.
                set_permit(self._permit)
        return run(self._service, calls, CALLS[name].roles)

    def _finish(self, called: CallFrame, outcome: Outcome, seconds: float) -> None:
        """Send the reply to a call of a group, or run the call on its own."""
        if outcome is None or callable(outcome):
            self._start(called, outcome)
            return
        del self._in_flight[called.number]
        self._service.measures.calls[called.name].add(seconds)
        if isinstance(outcome, bytes):
            self._buffer.put(outcome)
        else:
            self._reply_problem(called.number, outcome)

    def _cancel(self, number: int) -> None:
        """Cancel a call, unless it has been answered already."""
        task = self._in_flight.pop(number, None)
        if task is not None and task not in self._groups:  # A group goes on for its other calls.
            task.cancel()
            self._cancelled.add(task)
            task.add_done_callback(self._cancelled.discard)

    async def _run_call(
        self, called: CallFrame, handler: Handler | None, *, is_large: bool
    ) -> None:
        """Run *handler*, or else that of the call's route, and send its reply or problem."""
        service, buffer, number = self._service, self._buffer, called.number
        task = self._in_flight[number]
        started = service.now()
        route = CALLS.get(called.name)
        try:
            if route is None:
                self._reply_problem(number, _unknown(called.name))
                return
            call = FrameCall(service, route, called, buffer, is_large=is_large)
            if self._permit is not None:
                set_permit(self._permit.acting_as(route.roles))
            reply = await run_handler(handler or route.handler, call)
            if not buffer.is_writable:
                await buffer.wait_writable()
            value = await serialize(reply.value, _MSGPACK)
            if len(value) > FRAME_BYTES_MAX:
                self._reply_problem(number, _too_large(value))
                return
            index = int(reply.headers.get(INDEX, 0))
            buffer.put(frames.packed_reply(number, reply.status, value, index))
        except Exception as error:  # noqa: BLE001 - The caller needs a reply to every call.
            with attached(called.extras):  # Adds the trace ids to the log line.
                problem = problems.of_failure(
                    error, f"call {called.name[:_QUOTED_NAME_MAX]!r}", _log
                )
            if is_large:
                await run_on_thread(free_gradually, called.fields)
            self._reply_problem(number, problem)
        finally:
            # If this call was cancelled, a new call may already use its number.
            if self._in_flight.get(number) is task:
                del self._in_flight[number]
            del task  # Avoid a reference cycle between a cancelled task and its traceback.
            name = OTHER if route is None else called.name
            service.measures.calls[name].add(service.now() - started)

    def _is_revoked(self) -> bool:
        try:
            if self._permit is not None:
                self._permit.renew()
        except Problem:
            return True
        return False

    def _reply_problem(self, number: int, problem: Problem) -> None:
        self._service.measures.problem(problem.code)
        if problem.code == "unauthorized" and self._is_revoked():
            return  # The connection is about to close. The peer may repeat this with a new token.
        self._service.explain(problem)
        value = frames.packed(problem.body())
        index = int(problem.headers.get(INDEX, 0))
        self._buffer.put(frames.packed_reply(number, problem.status, value, index))


def _parts(split: list[bytes]) -> Iterator[list[bytes]]:
    """Yield each large frame alone, and the others in runs that can be decoded in one call."""
    part: list[bytes] = []
    space = 0
    for frame in split:
        # A large frame counts as a full part, so that no other frame joins it.
        size = len(frame) if len(frame) <= INLINE_BYTES_MAX else PART_BYTES_MAX
        if size > space:
            if part:
                yield part
            part = []
            space = PART_BYTES_MAX
        part.append(frame)
        space -= size
    yield part


def _group_of(frame: ClientFrame) -> str | None:
    """The name of the call, if it can run in a group."""
    if type(frame) is not CallFrame or frame.name not in _GROUPED:
        return None
    fits, _run = _GROUPED[frame.name]
    return frame.name if fits(frame) else None


def _unknown(name: str) -> Problem:
    return Problem("not_found", f"unknown call {name[:_QUOTED_NAME_MAX]!r}")


def _too_large(value: bytes) -> Problem:
    detail = f"the reply has {len(value):,} bytes, the limit is {FRAME_BYTES_MAX:,}"
    return Problem("too_large", detail)
