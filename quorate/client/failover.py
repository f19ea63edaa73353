"""Failover: sends a call to one node after another until one answers or a time limit is reached.

When a response is lost, the call is repeated on the next node only if a second execution does no
harm (`repeatable_calls.py`). This is true of most calls. The client chooses the id of a new object
before the first attempt, so the object is created only once. Other writes refer to a specific
object or lease, so executing them again has no further effect.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Mapping
from typing import Any

from msgspec import Struct

from quorate.base.errors import NoQuorum, OutcomeUnknown, Overloaded, QuorateError
from quorate.base.timeouts import PROPOSE_TIMEOUT_SECONDS
from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.client import change_times, large_values, read_only
from quorate.client.blocking_submissions import DirectCall, submit_direct
from quorate.client.connection import Connection, Reply, ReplyLost, Unreachable
from quorate.client.credentials import Credentials
from quorate.client.errors import may_blame_value, refusal
from quorate.client.leader_route import WRITES, LeaderRoute
from quorate.client.long_fields import check_call_fields
from quorate.client.pool import Connections
from quorate.client.repeatable_calls import READS, is_repeatable
from quorate.client.rotation import Rotation
from quorate.client.urls import without_password
from quorate.conversion.refusals import explained
from quorate.conversion.sizes import Oversized, check_size
from quorate.protocol.wire.frames import FRAME_BYTES_MAX
from quorate.protocol.wire.preferences import preferring_wait

UNREACHED = 0  # The status of an attempt that did not reach its node.
UNAUTHORIZED = 401
LOST = 504  # The status of an attempt whose response did not arrive.

Object = dict[str, Any]

PATIENCE_SECONDS = 30.0  # Longer than an election, a restart and a slow disk together.
ATTEMPT_SECONDS_MIN = 1.0  # A busy node needs this long to report whether it executed a call.
LATE_SECONDS = 1.0  # How much later than requested a node may answer.
# How long to wait for a reply. This is longer than the 5 s after which a node gives up on a call
# and reports whether it was executed.
REPLY_SECONDS = 10.0
# Maximum number of concurrent long polls on one connection. Together with `CALLING_MAX`, it stays
# below the 1,000 calls that a node accepts there.
WAITING_MAX = 500
LANES = 12  # Maximum number of connections (*lanes*) to a node. Only long polls use more than one.
CALLING_MAX = 400  # Maximum number of other concurrent calls. Further calls wait in the client.
TRANSFERS_MAX = 4  # Maximum number of concurrent uploads and downloads.
CROWDED_WAIT_SECONDS = 1.0  # The duration of a long poll while its lane is full.
# Maximum duration of a long poll. If too many long polls are in progress, a new one may wait this
# much longer than other calls before it is sent.
WAIT_SECONDS_MAX = 60.0
# The pauses after each round through all URLs. The last value applies to all later rounds.
_PAUSES_SECONDS = (0.05, 0.1, 0.2, 0.5, 1.0)
_FULL = 429  # The status of a refusal for lack of capacity.
_SUBMISSIONS = ("submit", "submit_batch")
_OVERLOADED = "overloaded"
# These errors are not retried, because the calling program must decide what to do.
_LEFT_TO_CALLER = ("queue_full", "steps_full")
# Error codes that concern the whole cluster. If one call gets such an error, others would too.
_CLUSTER_WIDE = frozenset({_OVERLOADED, "cluster_full", "in_maintenance"})
_NOTHING: Mapping[str, object] = {}
_RETRIED = frozenset({UNREACHED, _FULL, 503, LOST})


class _Call(Struct):
    """A call, as it is sent to every node, and the state of its attempts."""

    name: str
    body: Mapping[str, object]
    extras: Mapping[str, object]
    answer_seconds: float
    until: float  # The loop time at which retries end.
    is_limited: bool  # Whether an attempt in progress must also end at `until`.
    may_upload: bool = False
    sent: DirectCall | None = None  # The first attempt, if the caller's thread has begun it.
    url: str = ""  # Of the latest attempt.
    lane: int = 0  # Which of the connections to a node it uses.
    failures: int = 0
    may_be_executed: bool = False  # Whether an attempt to write has lost its response.
    # The last attempt that reached a node: the count of failures, the URL, and the reply.
    answer: tuple[int, str, Reply] | None = None


class _Permits:
    """Limits the number of concurrent calls. Unlike with a semaphore, `take` needs no `await`."""

    def __init__(self, count: int) -> None:
        self.free = count
        self._waiters: deque[asyncio.Future[None]] = deque()

    def take(self) -> bool:
        """Take a permit for one call. Returns False if none is free."""
        if not self.free:
            return False
        self.free -= 1
        return True

    async def wait(self) -> None:
        """Wait for a permit after `take` has failed. Callers are served in order of arrival."""
        waiter = asyncio.get_running_loop().create_future()
        self._waiters.append(waiter)
        try:
            await waiter
        except asyncio.CancelledError:
            if not waiter.cancelled():  # The caller was cancelled after it got the permit.
                self.release()
            raise

    def release(self) -> None:
        """Hand a permit to the next waiting caller, or free it if nobody waits."""
        while self._waiters:
            waiter = self._waiters.popleft()
            if not waiter.cancelled():
                waiter.set_result(None)
                return
        self.free += 1


class Caller:
    """Calls operations on any node of one cluster, with failover. Create it on its event loop."""

    def __init__(
        self,
        urls: tuple[str, ...],
        nodes: Rotation[str],
        *,
        patience_seconds: float,
        credentials: Credentials,
    ) -> None:
        self.urls = urls
        self.credentials = credentials
        self.patience_seconds = patience_seconds
        self._loop = asyncio.get_running_loop()  # Kept, because each lookup makes a system call.
        self._nodes = nodes
        self._connections = Connections(nodes, credentials)
        self._route = LeaderRoute(urls, self._connections)
        self._routed = WRITES if len(urls) > 1 else frozenset()  # The calls that go to the leader.
        self._waiting = [_Permits(WAITING_MAX) for _ in range(LANES)]  # For long polls, by lane.
        self._calling = _Permits(CALLING_MAX)  # For all other calls.
        self.transfers = asyncio.Semaphore(TRANSFERS_MAX)
        self._replied_at = float("-inf")  # When a call was last answered.
        self._last_refusal: Reply | None = None  # The latest reply, if its call must be retried.

    def retire(self) -> None:
        """Close each connection once its calls are answered. A later call opens a new one."""
        self._route.retire()
        self._connections.retire()

    async def close(self) -> None:
        """Close the connections. A later call opens new ones."""
        await self._route.close()
        await self._connections.close()

    def submit_directly(self, task: Object, extras: Mapping[str, object]) -> DirectCall | None:
        """From another thread, begin the first attempt of `submit`, if its node is known.

        Unless the result is None or a success, pass it to `call`, within its `with` block.
        """
        home = self._connections.get(self._nodes.first)
        connection = self._route.settled(home) if home and self._routed else home
        # With less patience, the attempt would need the limits of `_limits`.
        is_patient = self.patience_seconds >= REPLY_SECONDS + PROPOSE_TIMEOUT_SECONDS
        if connection is None or read_only.checks or not is_patient or not task.get("id"):
            return None
        if change_times.FIELD in task:  # `call` converts it.
            return None
        return submit_direct(connection, self.credentials, task, extras)

    async def call(
        self,
        name: str,
        body: Mapping[str, object] = _NOTHING,
        *,
        extras: Mapping[str, object] = _NOTHING,
        wait: float = 0,
        patience_seconds: float | None = None,
        accepts_503: bool = False,
        answer_seconds: float = REPLY_SECONDS,
        may_upload: bool = True,
        sent: DirectCall | None = None,
    ) -> Reply:
        """Call the operation on one node after another, until one answers.

        *wait* is for long polls: how many seconds the node may wait before it answers.
        If there is no reply *answer_seconds* after that time, the next node is asked.
        With *may_upload*, large data and results in *body* are sent in chunks first.
        *sent* is the result of `submit_directly`.

        Raises:
            RequestRefused: the cluster rejected the request.
            ClusterFull, Overloaded: the cluster still rejected the request after the last retry.
            NoQuorum: no node executed the call within the time limit.
            OutcomeUnknown: no response arrived in time, but the call may have been executed.
            TypeError, ValueError, OverflowError: *body* cannot be serialized. Nothing was sent.
        """
        patience = self.patience_seconds if patience_seconds is None else patience_seconds
        # After its uploads, a call comes here again without *may_upload*.
        if change_times.changes and name in _SUBMISSIONS and may_upload and not read_only.is_on():
            body, patience = await self._with_cluster_times(name, body, patience)
        began = now = self._loop.time()
        lane = self._free_lane() if wait else 0
        permits = self._waiting[lane] if wait else self._calling
        if sent is not None:
            permits = _Permits(0)  # The call was already sent, so it must not wait for a permit.
        elif not permits.take():
            await self._acquire(permits, began, patience + (WAIT_SECONDS_MAX if wait else 0))
            # Waiting for a permit uses up no patience as long as other calls are answered.
            began, now = max(began, self._replied_at), self._loop.time()
        try:
            # If retries are turned off, the only attempt may take the full `answer_seconds`.
            call = _Call(name, body, extras, answer_seconds, began + patience, patience > 0)
            call.may_upload, call.sent = may_upload and name in large_values.CALLS, sent
            check_size(body, PAYLOAD_BYTES_MAX if call.may_upload else FRAME_BYTES_MAX, "the call")
            if wait:
                call = self._as_long_poll(call, lane, wait, now + patience)
            while True:
                reply = await self._attempt(self._nodes.first, call)
                if UNREACHED < reply.status < 400 or (reply.status == 503 and accepts_503):
                    return reply
                await self._prepare_retry(call.url, call, reply)
        except Oversized:  # Unless this raises, the last line sends the call again with uploads.
            check_call_fields(name, body)
            if not call.may_upload:
                raise
        except Exception as error:
            if may_blame_value(error) and (detailed := explained(error, body, converts_keys=False)):
                raise detailed from None
            raise
        finally:
            permits.release()
        return await self._call_with_uploads(call, patience)

    async def _with_cluster_times(
        self, name: str, body: Mapping[str, object], patience: float
    ) -> tuple[Mapping[str, object], float]:
        """Convert the times of debounced submissions. Also return the patience that is left."""
        until = self._loop.time() + patience

        def left() -> float:
            return max(until - self._loop.time(), min(patience, ATTEMPT_SECONDS_MIN))

        async def read_time() -> int:
            reply = await self.call("time", patience_seconds=left())
            return int(reply.value["unix_microseconds"])

        return await change_times.converted(name, body, read_time), left()

    async def _call_with_uploads(self, call: _Call, patience: float) -> Reply:
        async with large_values.uploaded(self, call.name, call.body) as rest:
            return await self.call(
                call.name, rest, extras=call.extras, patience_seconds=patience, may_upload=False
            )

    def _free_lane(self) -> int:
        """The lane for a long poll. If all are full, the further polls take turns on the first."""
        for lane, permits in enumerate(self._waiting):
            if permits.free > 1:  # A poll that takes a lane's last permit is cut short.
                return lane
        return 0

    def _as_long_poll(self, call: _Call, lane: int, wait: float, until: float) -> _Call:
        """Return *call* as a long poll, which the node may hold for up to *wait* seconds."""
        if not self._waiting[lane].free:
            # Wait for a shorter time, so that other long polls can start soon.
            wait = min(wait, CROWDED_WAIT_SECONDS)
        body = {**call.body, "wait": round(wait, 3)}
        seconds = wait + call.answer_seconds
        return _Call(
            call.name, body, call.extras, seconds, until + wait, is_limited=False, lane=lane
        )

    async def _acquire(self, permits: _Permits, began: float, seconds: float) -> None:
        """Wait until another call may be sent. Give up if no call is answered for *seconds*.

        Raises:
            ClusterFull, Overloaded: earlier calls got this error. This call was not sent.
            NoQuorum: earlier calls got no response. This call was not sent.
        """
        clock = self._loop
        timer: asyncio.TimerHandle

        def check() -> None:
            """End the wait, unless another call's reply has moved the deadline meanwhile."""
            nonlocal timer
            until = max(began, self._replied_at) + seconds
            if clock.time() < until:
                timer = clock.call_at(until, check)
            else:
                limit.reschedule(until)

        timer = clock.call_at(began + seconds, check)
        try:
            async with asyncio.timeout(None) as limit:
                await permits.wait()
        except TimeoutError:
            raise self._not_sent() from None
        finally:
            timer.cancel()

    def _not_sent(self) -> QuorateError:
        """Return the exception for a call that was not sent because too many were waiting."""
        if self._last_refusal is not None and self._last_refusal.value.get("code") in _CLUSTER_WIDE:
            detail = str(self._last_refusal.value.get("detail"))
            return self._not_executed(self._last_refusal.status, self._last_refusal.value, detail)
        return NoQuorum(
            f"request not sent: earlier requests to {self._all_nodes()} got no response"
        )

    async def _attempt(self, url: str, call: _Call) -> Reply:
        """Send *call* to the node at *url*, or to its leader.

        The returned status is 0 if the node was not reached, and 504 if the response was lost.
        """
        sent, call.sent = call.sent, None  # It stands for the first attempt only.
        if read_only.checks and sent is None:
            read_only.check_call(call.name, call.body)
        connections = self._connections
        call.url = url
        home = routed = None  # The connection to *url*, and the one that `LeaderRoute` has chosen.
        try:
            if sent is not None:
                connection = routed = self._route.continue_on(sent.connection)
            else:
                home = connections.get(url, call.lane) or await connections.open(url, call.lane)
                connection = home
                if call.is_limited and call.name in self._routed:
                    connection = routed = await self._route.begin(home, call.name, call.body)
            call.url = connection.url
            seconds, extras = self._limits(call)
            transfer_seconds = connection.transfers.seconds
            reply = await connection.call(
                call.name,
                call.body,
                timeout_seconds=seconds,
                extras=extras,
                bytes_max=PAYLOAD_BYTES_MAX if call.may_upload else FRAME_BYTES_MAX,
                sent=sent,
            )
        except Unreachable as error:
            reply = Reply(UNREACHED, {"detail": error.reason}, 0)
            if error.needs_token:
                reply = Reply(UNAUTHORIZED, {"detail": str(error), "code": "unauthorized"}, 0)
        except ReplyLost as error:
            reply = Reply(LOST, {"detail": error.reason}, 0)
        finally:
            if routed is not None:
                self._route.end()
            if connections.leaving:
                connections.close_idle()
        if not _is_retried(reply):
            self._replied_at, self._last_refusal = self._loop.time(), None
            if home is not None and routed is home:
                await self._route.succeeded_at(home)
            return reply
        self._route.avoid(routed)
        self._leave_address(routed or home, call.lane, reply)
        self._last_refusal = reply
        if reply.status != UNREACHED:  # Extend the deadline by the time spent on large transfers.
            call.until += connection.transfers.seconds - transfer_seconds
        return reply

    def _leave_address(self, connection: Connection | None, lane: int, reply: Reply) -> None:
        """Move on to another address of the host name, if the failure concerns only this node."""
        is_of_node = reply.status != _FULL and reply.value.get("code") not in _CLUSTER_WIDE
        if is_of_node and connection is not None:
            self._connections.leave_address(connection, lane)

    def _limits(self, call: _Call) -> tuple[float, Mapping[str, object]]:
        """The timeout and the extras of an attempt.

        If `call.is_limited` is set and the retry deadline is near, the node is asked with
        `Prefer: wait` to answer by that deadline. Its reply then says whether it executed the
        call.
        """
        seconds, left = call.answer_seconds, call.until - self._loop.time()
        is_near = call.is_limited and left < seconds + PROPOSE_TIMEOUT_SECONDS
        if not is_near:
            return seconds, call.extras
        left = max(left, ATTEMPT_SECONDS_MIN)
        searching = max(0, seconds - REPLY_SECONDS)  # A node that searches is not unreachable.
        return min(seconds, left + LATE_SECONDS + searching), preferring_wait(call.extras, left)

    async def _prepare_retry(self, url: str, call: _Call, reply: Reply) -> None:
        """Record the failure in *call*, turn to the next node, and pause if needed.

        Raises the call's error if no retry is allowed.
        """
        status, value = reply.status, reply.value
        if not _is_retried(reply):
            raise refusal(status, value)
        call.failures += 1
        call.may_be_executed |= status == LOST and call.name not in READS
        self._nodes.avoid(url)
        if status != UNREACHED:
            call.answer = call.failures, url, reply
        elif call.answer is not None and call.failures - call.answer[0] < len(self.urls):
            _, url, reply = call.answer  # A node that is down must not hide why the others refuse.
            status, value = reply.status, reply.value
        is_unsafe = call.may_be_executed and not is_repeatable(call.name, call.body)
        if is_unsafe or not await self._pause(call.failures, call.until):
            message = self._failure(url, value.get("detail", f"it answered with HTTP {status}"))
            if call.may_be_executed:
                raise OutcomeUnknown(message)
            raise self._not_executed(status, value, message)

    async def _pause(self, tries: int, until: float) -> bool:
        """Wait a little if all URLs have been tried. Returns False once the time is up."""
        rounds, position = divmod(tries, len(self.urls))
        pause = 0.0 if position else _PAUSES_SECONDS[min(rounds, len(_PAUSES_SECONDS)) - 1]
        if self._loop.time() + pause >= until:
            return False
        await asyncio.sleep(pause)
        return True

    def _not_executed(self, status: int, value: Object, message: str) -> QuorateError:
        """Return the exception for a call that was not executed, from its last response."""
        if value.get("code") == _OVERLOADED:
            return Overloaded(message)
        if status == _FULL:
            return refusal(status, value)
        return NoQuorum(message)

    def _failure(self, url: str, reason: str) -> str:
        if len(self.urls) == 1:
            return f"request to {self._all_nodes()} failed: {reason}"
        last, remark = without_password(url), self._connections.cluster.remark
        return f"request to {self._all_nodes()} failed; last error from {last}: {reason}{remark}"

    def _all_nodes(self) -> str:
        return ", ".join(map(without_password, self.urls))


def _is_retried(reply: Reply) -> bool:
    return reply.status in _RETRIED and reply.value.get("code") not in _LEFT_TO_CALLER
