"""The sliding window of a `map`: the submitted tasks whose results the caller has not got yet.

Run its coroutines on the client's event loop, one at a time. It never touches the iterables.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext, suppress
from itertools import takewhile
from typing import TYPE_CHECKING, Any, NamedTuple

from quorate.base.errors import QuorateError
from quorate.client.current_run import waits
from quorate.client.errors import NO_RESULTS, RequestRefused
from quorate.client.following import FINAL
from quorate.client.handles import WAIT_SECONDS, Handle, warn_if_stuck
from quorate.client.middleware import Outgoing
from quorate.client.submissions import MapOptions
from quorate.protocol.wire.timestamps import Duration, seconds_to_wait

if TYPE_CHECKING:
    from quorate.client.client import Client

IN_FLIGHT = 1_000
POLLS_MAX = 400  # Only the oldest tasks are polled. The client's other callers need long polls too.
BATCH_MAX = 250  # The workers run one batch while the results of another are read.
CANCEL_SECONDS = 10.0
BULK_READ_MIN = 20  # The results of a batch of this size are first read in one request.
BULK_READ_SECONDS = 0.25  # That request waits at most so long for the batch's last task.

log = logging.getLogger(__name__)


class Outcome(NamedTuple):
    """The outcome of one item: a value to yield, or an exception to raise."""

    value: Any
    is_raised: bool = False


class Window:
    """Submits batches and collects their outcomes. Its options are those of `Handler.map`."""

    def __init__(
        self,
        client: Client,
        *,
        ordered: bool = True,
        timeout: Duration | None = None,
        in_flight: int = IN_FLIGHT,
        return_exceptions: bool = False,
    ) -> None:
        if type(in_flight) is not int or in_flight < 1:
            raise ValueError(f"in_flight must be an integer from 1 up, not {in_flight!r}")
        self.client = client
        self._is_ordered, self._size = ordered, in_flight
        self._seconds = None if timeout is None else seconds_to_wait("timeout", timeout)
        self._until: float | None = None  # The deadline, once the first batch is sent.
        self._returned_errors = tuple(NO_RESULTS.values()) if return_exceptions else ()
        # The handles in the order of the items, each with the asyncio task that waits for it.
        self.open: dict[Handle[Any], asyncio.Task[None]] = {}
        self._ended: dict[Handle[Any], Outcome] = {}  # Those of `open`, in the order of their ends.
        self._sending: asyncio.Task[None] | None = None
        self._polls = asyncio.Semaphore(POLLS_MAX)
        self._changed = asyncio.Event()
        self._has_failed = self._has_warned = False

    @classmethod
    def of(cls, client: Client, options: dict[str, Any]) -> Window:
        """Like the constructor, and explains an unknown option."""
        known = [*MapOptions.__annotations__, "return_exceptions"]
        if unknown := options.keys() - known:
            raise TypeError(
                f"map has no option {min(unknown)!r}, but only {', '.join(known)}. Set the tasks'"
                " options with `using`, and pass a fixed argument as itertools.repeat(value)"
            )
        return cls(client, **options)

    @property
    def capacity(self) -> int:
        """How many tasks to submit now. Less than an eighth of the window is worth no request."""
        free = self._size - len(self.open)
        return 0 if self._has_failed or free < self._size // 8 else min(free, BATCH_MAX)

    async def send(self, outgoing: Outgoing) -> None:
        """Submit a batch. This survives a cancellation, so that `cancel` knows the tasks."""
        async with self._time_limit():
            self._sending = asyncio.create_task(self._send(outgoing))
            await asyncio.shield(self._sending)

    async def take(self, *, may_wait: bool) -> list[Outcome]:
        """Remove and return the outcomes that are ready. An ordered map stops at the first gap."""
        while not (due := self._due()) and may_wait and self.open:
            self._changed.clear()
            with waits.get()(next(iter(self.open)).id):
                async with self._time_limit():
                    await self._changed.wait()
        for handle in due:
            del self.open[handle]
        return list(map(self._ended.pop, due))

    async def wait_during(self, pause: asyncio.Future[None]) -> None:
        """Wait until *pause* is done, or an outcome may be due."""
        if self._due():
            return
        self._changed.clear()
        changed = asyncio.create_task(self._changed.wait())
        try:
            # The time counts from the first batch, however long that takes to come.
            async with nullcontext() if self._until is None else self._time_limit():
                await asyncio.wait((pause, changed), return_when=asyncio.FIRST_COMPLETED)
        finally:
            changed.cancel()

    async def cancel(self) -> None:
        """Cancel the tasks that wait. Those that run may finish."""
        try:
            async with asyncio.timeout(CANCEL_SECONDS):
                if self._sending is not None:
                    await asyncio.gather(self._sending, return_exceptions=True)
                await self._stop_following()
                await asyncio.gather(*map(_cancel_if_waiting, self.open))
        except (QuorateError, TimeoutError) as error:
            log.warning("some tasks of a map could not be cancelled, and may run: %r", error)
        finally:
            await self._stop_following()
            self.open.clear()

    @asynccontextmanager
    async def _time_limit(self) -> AsyncIterator[None]:
        """Apply the map's deadline to a block. The first use starts the clock."""
        now = asyncio.get_running_loop().time()
        if self._seconds is not None and self._until is None:
            self._until = now + self._seconds
        if self._until is None or now < self._until:
            with suppress(TimeoutError):  # The last line raises one with a message instead.
                async with asyncio.timeout_at(self._until):
                    yield
                return
        raise TimeoutError(f"the map has not ended after {self._seconds} seconds")

    def _due(self) -> list[Handle[Any]]:
        if self._is_ordered:
            return list(takewhile(self._ended.__contains__, self.open))
        return list(self._ended)

    async def _send(self, outgoing: Outgoing) -> None:
        handles = await self.client._send_many(outgoing)
        # At first the handles share one follower. It starts one for each that is not done soon.
        self.open |= dict.fromkeys(handles, asyncio.create_task(self._follow_batch(handles)))

    async def _follow_batch(self, handles: list[Handle[Any]]) -> None:
        results = await self._quick_results(handles) if len(handles) >= BULK_READ_MIN else {}
        for handle in handles:
            if handle.id in results:
                with suppress(Exception):  # `_follow` meets the error again, and reports it.
                    self._ended[handle] = Outcome(handle._typed(*results[handle.id]))
                    continue
            self.open[handle] = asyncio.create_task(self._follow(handle))
        self._changed.set()

    async def _quick_results(self, handles: list[Handle[Any]]) -> dict[str, Any]:
        """Read short tasks' results in one call. A long poll each would cost as much as a run."""
        try:
            await handles[-1]._read_task(BULK_READ_SECONDS)
            ids = [handle.id for handle in handles]
            reply = await self.client.call("read_results", {"ids": ids})
        except Exception:  # noqa: BLE001 - `_follow` meets the error again, and reports it.
            return {}
        return {item["id"]: (item["result"], item.get("result_unset")) for item in reply["results"]}

    async def _follow(self, handle: Handle[Any]) -> None:
        try:
            async with self._polls:
                while (task := await handle._read_task(WAIT_SECONDS))["status"] not in FINAL:
                    self._has_warned = self._has_warned or warn_if_stuck(task)
            self._ended[handle] = Outcome(await handle._result_of(task))
        except Exception as error:  # noqa: BLE001 - The caller gets it in its turn.
            is_raised = not isinstance(error, self._returned_errors)
            self._ended[handle] = Outcome(error, is_raised)
            self._has_failed |= is_raised
        self._changed.set()

    async def _stop_following(self) -> None:
        for follower in self.open.values():
            follower.cancel()
        await asyncio.gather(*self.open.values(), return_exceptions=True)


async def _cancel_if_waiting(handle: Handle[Any]) -> None:
    if handle.is_duplicate:  # Somebody else has submitted it.
        return
    try:
        task = await handle.task()
        # A workflow with steps has begun, even if it is not running at the moment.
        if task["status"] not in {*FINAL, "processing"} and not task.get("step_counts"):
            await handle.cancel()
    except RequestRefused as error:
        if error.code not in {"not_cancellable", "task_unknown"}:
            raise
