"""A distributed lock: a key of the store that has a `ttl`, and whose value names its holder.

Every write is conditional (`if_version`), so a holder changes only a key that is missing or has its
own name. The holder counts the `ttl` from before it sent the put, so it considers the lock lost
before the cluster lets the key expire.
"""

from __future__ import annotations

import asyncio
import contextvars
import logging
import math
import os
import socket
import threading
import weakref
from collections.abc import Coroutine
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar

from quorate.base.errors import OutcomeUnknown
from quorate.base.system.clocks import uptime_seconds
from quorate.client.calls import Calls
from quorate.client.current_run import current_run
from quorate.client.errors import LockLost
from quorate.client.read_only import check_call
from quorate.client.store import Bucket, Written
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.timestamps import Duration, in_seconds, seconds_to_wait

if TYPE_CHECKING:
    from quorate.client.portal import Portal

T = TypeVar("T")
log = logging.getLogger(__name__)

BUCKET = "locks"  # Locks that a program puts there by hand and these locks exclude each other.
LOCK_WAIT = "wait_for_lock"  # Never sent: this name only announces a wait to crash tests.
TTL_SECONDS = 30
TTL_SECONDS_MIN, TTL_SECONDS_MAX = 1, 86_400
RENEWALS_PER_TTL = 3
TRUSTED_SHARE = 0.99  # The part of the ttl to rely on, because the cluster's clock may run faster.
RETRY_SECONDS = 0.2  # The pause after a renewal that has failed.
RELEASE_SECONDS_MIN = 2.0  # A release may take this long, or else the rest of the ttl.

_REPLACED = "its key has expired, or was deleted or replaced"
_NESTED_WAIT = (
    "waiting for the lock %r inside the block that holds it: locks are not reentrant, so if that"
    " block waits for this code, neither ever ends"
)
_NOT_RELEASED = "the lock %r was not released, and expires within %g s: %s"

# The locks of this process, by the value of their key.
_by_holder: weakref.WeakValueDictionary[str, Lock] = weakref.WeakValueDictionary()
# The holder names of the `with` blocks that the running code has entered, or was started in.
_entered: contextvars.ContextVar[frozenset[str]] = contextvars.ContextVar(
    "quorate.entered_locks", default=frozenset()
)


def is_held_here(holder: object) -> bool:
    """Whether *holder*, the value of a key, names a lock of this process that is still in use."""
    lock = _by_holder.get(holder) if isinstance(holder, str) else None
    return lock is not None and not (lock._has_ended or lock.is_lost)


class Locks(Calls):
    """Distributed locks."""

    def lock(
        self,
        name: str,
        *,
        ttl: Duration = TTL_SECONDS,
        timeout: Duration | None = None,
        bucket: str = BUCKET,
    ) -> Lock:
        """Return a lock for one `async with` block, which waits until nobody else holds it.

        The lock renews itself until the block ends. In a workflow, use it inside a step's function.

        Args:
            name: a text of 1 to 256 characters. It is the lock's key in the bucket.
            ttl: the lock expires this long after its last renewal; from 1 second to 1 day.
            timeout: how long to wait for other holders. By default for ever, and with 0 not at all.
            bucket: the bucket of the store that has the key, so that each team has its own locks.

        Raises:
            TimeoutError: on entering the block, if the lock is still held after *timeout*.
            LockLost: on leaving the block, if the lock was lost and the block has not raised.
            RuntimeError: on entering, if this thread or asyncio task already holds the lock.

        Examples:
            ```python
            async with client.lock("export", timeout=60) as lock:
                print("Exporting with the fencing token", lock.token)
            ```
        """
        for field, value in (("name", name), ("bucket", bucket)):
            if not isinstance(value, str):
                raise TypeError(f"{field} must be a text, not {value!r:.64}")
        timeout_seconds = math.inf if timeout is None else seconds_to_wait("timeout", timeout)
        return Lock(Bucket(self, bucket), name, _ttl_seconds(ttl), timeout_seconds)


class Lock:
    """One hold of a distributed lock. Renewals run on the event loop, so do not block it."""

    # A lock is used once, and moves only forward through these states:
    #
    #   new      Not entered yet.
    #   waiting  `_begin` has named the holder, and `_acquire` tries to put the key.
    #   held     `_token` is set. The block runs, and `_renewing` renews the key.
    #   lost     `_loss` is set. The block may go on, but leaving it raises `LockLost`.
    #   ended    `_has_ended` is set: the block was left, or the wait failed. No new put starts.
    #
    # "Lost" and "ended" are separate fields, because a loss stays recorded after the end, and the
    # release may be the first to discover it.

    def __init__(self, bucket: Bucket, name: str, ttl: float, timeout: float) -> None:
        self.name = name
        self._bucket, self._ttl, self._timeout = bucket, ttl, timeout

        # `_begin` sets these once.
        self._used = threading.Lock()  # Never released: a flag that only one thread can set.
        self._owner: object = None  # The thread or asyncio task that runs the block.
        self._pid = 0  # The owner's process. A forked child neither holds nor releases the lock.
        self._holder = ""  # The value to put into the key. No other lock has the same one.
        self._outer = frozenset[str]()  # The holder names of the enclosing `with` blocks.

        # These follow the puts.
        self._last_put: asyncio.Task[Written] | None = None  # None: there is nothing to release.
        self._version = 0  # The key's last known version if its value is `_holder`, otherwise 0.
        # When the lock expires, by `uptime_seconds`, which also counts while the host sleeps. It is
        # never extended after a loss.
        self._held_until = -math.inf
        self._renewal_error: Exception | None = None  # Why the latest renewal failed, if it did.

        # These mark the states. None of them changes again once it is set.
        self._token = 0  # The key's version when the lock was acquired.
        self._renewing: asyncio.Task[None] | None = None  # Set together with `_token`.
        self._loss: str | None = None  # Why the lock was lost. Only a lock with a token is lost.
        self._has_ended = False

    def __repr__(self) -> str:
        return f"<Lock {self.name}>"

    @property
    def token(self) -> int:
        """The fencing token. It stays the same, and is higher than that of every earlier holder."""
        if not self._token:
            raise RuntimeError(f"the lock {self.name!r} has no token before its `with` block")
        return self._token

    @property
    def is_lost(self) -> bool:
        """Whether somebody else may have got the lock. It sends no request, and stays true."""
        self._record_loss_if_expired()
        return self._loss is not None

    async def __aenter__(self) -> Self:
        self._begin(asyncio.current_task())
        try:
            await self._acquire()
        except BaseException:
            self._end()
            await self._release()
            raise
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._end():
            await self._release()
        if kind is None:
            self._raise_if_lost()

    # `BlockingLock` calls `_begin`, `_end` and `_raise_if_lost` on the thread of the block.

    def _begin(self, owner: object) -> None:
        if (run := current_run.get()) is not None:
            run._begin_lock(self.name)
        if not self._used.acquire(blocking=False):
            raise RuntimeError(
                f"this lock object was already used: call client.lock({self.name!r}) for each block"
            )
        self._owner, self._pid = owner, os.getpid()
        self._holder = f"{socket.gethostname()}:{self._pid}:{new_id()}"
        _by_holder[self._holder] = self
        self._outer = frozenset(filter(is_held_here, _entered.get()))
        _entered.set(self._outer | {self._holder})

    def _end(self) -> bool:
        """Mark the lock as ended. Returns False in a forked process, which must not release it."""
        self._record_loss_if_expired()
        self._has_ended = True
        return os.getpid() == self._pid

    def _raise_if_lost(self) -> None:
        if self._loss is not None:
            raise LockLost(
                f"the lock {self.name!r} with the token {self._token} was lost: {self._loss}"
            ) from self._renewal_error

    def _record_loss_if_expired(self) -> None:
        """Mark a held lock as lost if its ttl is over, or if this process is a forked child."""
        if not self._token or self._has_ended or self._loss is not None:
            return
        if os.getpid() != self._pid:
            self._loss = "it belongs to the process from which this one was forked"
        elif uptime_seconds() >= self._held_until:
            self._loss = (
                f"it was not renewed within its ttl of {self._ttl:g} s, because the cluster"
                " was unavailable, or the client was stalled or closed"
            )

    async def _acquire(self) -> None:
        """Put the key until it is ours with more than half of its ttl left, then start renewing."""
        until = uptime_seconds() + self._timeout
        while True:
            is_renewal = bool(self._version)
            outcome = await self._put()
            if not self._version:
                await self._wait_until_free(outcome, until)
            elif self._held_until - uptime_seconds() > self._ttl / 2:
                break
            # The response came so late that the key may be gone. The next put finds out.
            elif is_renewal and uptime_seconds() >= until:
                raise self._timed_out(f"the cluster is too slow for a ttl of {self._ttl:g} s")
        self._token = self._version
        self._renewing = _start(self._renew())

    async def _wait_until_free(self, refused: Written, until: float) -> None:
        version, holder = refused.version, refused.value
        # Having the same owner does not prove that this code is inside the holder's block: while a
        # suspended generator holds the lock, its pool thread may serve another request.
        if is_held_here(holder) and holder in self._outer:
            if _by_holder[holder]._owner is self._owner:
                raise RuntimeError(
                    f"the lock {self.name!r} is not reentrant, and this thread or asyncio task"
                    " holds it"
                )
            log.warning(_NESTED_WAIT, self.name)
        while version:
            if (left := until - uptime_seconds()) <= 0:
                raise self._timed_out(f"it is held by {holder!r:.128}")
            check_call(LOCK_WAIT, {"bucket": self._bucket.name, "key": self.name, "seconds": left})
            for entry in await self._bucket.changes({self.name: version}, wait=left):
                version, holder = entry.version, entry.value

    def _timed_out(self, reason: str) -> TimeoutError:
        return TimeoutError(
            f"timed out after {self._timeout:g} s waiting for the lock {self.name!r}: {reason}"
        )

    async def _renew(self) -> None:
        """Renew until the lock is lost. A cancel leaves the key, as the block may still run."""
        while True:
            put_at = self._held_until - self._ttl * TRUSTED_SHARE
            await asyncio.sleep(put_at + self._ttl / RENEWALS_PER_TTL - uptime_seconds())
            if self.is_lost:
                return
            try:
                await self._put()
                self._renewal_error = None
            except Exception as error:  # noqa: BLE001 - It becomes the cause of `LockLost`.
                self._renewal_error = error
                await asyncio.sleep(RETRY_SECONDS)

    async def _put(self) -> Written:
        """Take or renew the key. A cancel does not stop the put, whose outcome a release needs."""
        if self._has_ended:  # A `BlockingLock` ends on another thread, before this task is stopped.
            raise asyncio.CancelledError
        put = self._last_put = _start(self._send_put())
        await asyncio.wait([put])
        return put.result()

    async def _send_put(self) -> Written:
        sent_at = uptime_seconds()
        outcome = await self._bucket._try_put(
            self.name, self._holder, ttl=self._ttl, if_version=self._version
        )
        # A refused put finds our own value if the response to an earlier one was lost.
        self._version = outcome.version if outcome.value == self._holder else 0
        if outcome.stored and not self.is_lost:
            self._held_until = sent_at + self._ttl * TRUSTED_SHARE
        elif self._token and not self._version:
            self._loss = self._loss or _REPLACED
        return outcome

    async def _release(self) -> None:
        """Free the key if it is ours. A cancel does not stop that."""
        if self._renewing is not None:
            self._renewing.cancel()
        if self._last_put is not None:
            freeing = _start(self._free(self._last_put))
            await asyncio.wait([freeing])
            freeing.result()

    async def _free(self, put: asyncio.Task[Written]) -> None:
        seconds_left = self._held_until - uptime_seconds() if self._token else 0
        try:
            async with asyncio.timeout(max(seconds_left, RELEASE_SECONDS_MIN)):
                await asyncio.wait([put])
                is_unknown = put.cancelled() or isinstance(put.exception(), OutcomeUnknown)
                if self._version or is_unknown:
                    was_deleted = await self._delete()
                    if self._token and not was_deleted:
                        self._loss = self._loss or _REPLACED
        except Exception as error:  # noqa: BLE001 - The block's work is done, so it must not fail.
            log.warning(_NOT_RELEASED, self.name, self._ttl, str(error) or "timed out")
        finally:
            put.cancel()

    async def _delete(self) -> bool:
        if self._version and await self._bucket._try_delete(self.name, self._version):
            return True
        entry = await self._bucket.get(self.name)  # A put without a response may have changed it.
        if entry is None or entry.value != self._holder:
            return False
        return await self._bucket._try_delete(self.name, entry.version)


class BlockingLock:
    """`Lock` for a plain `with` block. The client's own thread renews it."""

    def __init__(self, original: Lock, portal: Portal, client: object) -> None:
        self._original = original
        self._portal = portal
        self._client = client  # Keeps the client alive, because freeing it closes the portal.
        self.name = original.name

    def __repr__(self) -> str:
        return repr(self._original)

    @property
    def token(self) -> int:
        """The fencing token, as in `Lock.token`."""
        return self._original.token

    @property
    def is_lost(self) -> bool:
        """Whether somebody else may have got the lock, as in `Lock.is_lost`."""
        return self._original.is_lost

    def __enter__(self) -> Self:
        self._original._begin(threading.current_thread())
        try:
            self._portal.run(self._original._acquire())
        except BaseException:  # Ctrl-C may also come when the loop has just got the lock.
            self._release()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._release()
        if kind is None:
            self._original._raise_if_lost()

    def _release(self) -> None:
        lock = self._original
        try:
            if lock._end():
                self._portal.run(lock._release())
        except RuntimeError as error:  # The client is closed.
            if lock._version:
                log.warning(_NOT_RELEASED, self.name, lock._ttl, error)


def _ttl_seconds(ttl: object) -> float:
    seconds = in_seconds(ttl)
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        raise TypeError(f"ttl must be seconds or a timedelta, not {ttl!r:.64}")
    if not TTL_SECONDS_MIN <= seconds <= TTL_SECONDS_MAX:
        raise ValueError(
            f"ttl must be from {TTL_SECONDS_MIN} to {TTL_SECONDS_MAX:,} seconds, not {ttl!r:.64}"
        )
    return seconds


def _start(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Start *work* with the caller's context variables, but not as a part of a handler's run.

    A workflow would otherwise save its timers as steps.
    """
    variables = contextvars.copy_context()
    variables.run(current_run.set, None)
    task = asyncio.create_task(work, context=variables)
    # If its caller was cancelled, asyncio would log an exception that nobody has retrieved.
    task.add_done_callback(lambda _task: task.cancelled() or task.exception())
    return task
