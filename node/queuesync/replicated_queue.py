"""Gives threads access to the replicated queue. The replica runs on a background thread.

A program's main thread may end after `coordinator.start()` while other threads continue to serve.
The standard library's thread pools accept no more work after that, so the Raft log is written on a
dedicated thread instead: see `EnduringHost` and `EnduringThread`.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import queue
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import CancelledError, Executor, Future
from pathlib import Path
from typing import Any, NamedTuple, ParamSpec, TypeVar

from quorate.base.errors import ConfigurationError
from quorate.cluster.host import RealHost
from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.node import disk
from quorate.node.config import SECRET_BYTES_MIN, parse_address
from quorate.node.memory import memory_bytes_default, with_buffers
from quorate.node.queuesync.requests import AskLater, Request, RequestOutcome, failed
from quorate.node.queuesync.shared_queue import SharedQueue
from quorate.runtime.event_loop import run, unless_set

P = ParamSpec("P")
T = TypeVar("T")


class EnduringHost(RealHost):
    """A `RealHost` whose thread for log writes keeps working after the main thread has ended."""

    def open_log_thread(self) -> Executor:
        return EnduringThread()


class EnduringThread(Executor):
    """An executor with one daemon thread, which runs its work in order until `shutdown`."""

    def __init__(self) -> None:
        self._work: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="log", daemon=True)
        self._thread.start()

    def submit(self, work: Callable[P, T], /, *arguments: P.args, **options: P.kwargs) -> Future[T]:
        done: Future[T] = Future()
        self._work.put(lambda: _run_into_future(done, lambda: work(*arguments, **options)))
        return done

    def shutdown(self, wait: bool = True, **_options: Any) -> None:
        self._work.put(None)
        if wait:
            self._thread.join()

    def _run(self) -> None:
        while work := self._work.get():
            work()


def _run_into_future(done: Future[T], work: Callable[[], T]) -> None:
    if not done.set_running_or_notify_cancel():
        return
    try:
        done.set_result(work())
    except BaseException as error:  # noqa: BLE001 - It is raised where the result is awaited.
        done.set_exception(error)


LEASE_SECONDS = 5.0  # How long a frozen or partitioned leader can delay requests.

_log = logging.getLogger(__name__)


def open_replicated(
    peers: Mapping[str, str],
    *,
    node_id: str | None,
    data_directory: str | Path | None,
    secret: bytes | None,
) -> ReplicatedQueue:
    """Create this coordinator's handle to the queue that all *peers* share.

    Raises:
        ConfigurationError: a setting is missing or invalid.
    """
    if node_id is None or data_directory is None:
        raise ConfigurationError("peers also requires node_id and data_directory")
    if node_id not in peers:
        raise ConfigurationError(f"node_id {node_id} is not among the peers: {', '.join(peers)}")
    addresses = {name: parse_address(text) for name, text in peers.items()}
    if len(set(addresses.values())) < len(addresses):
        raise ConfigurationError("two peers have the same address")
    if secret is None and not all(address.is_loopback for address in addresses.values()):
        raise ConfigurationError(
            "peers on other hosts require a secret: give all of them the same one, of at least"
            f" {SECRET_BYTES_MIN} random bytes"
        )
    if secret is not None and len(secret) < SECRET_BYTES_MIN:
        raise ConfigurationError(
            f"the secret has {len(secret)} bytes, the minimum is {SECRET_BYTES_MIN}"
        )
    return ReplicatedQueue(
        ReplicaSettings(
            node_id=node_id,
            members={name: str(address) for name, address in addresses.items()},
            data=Path(data_directory),
            http="",  # A coordinator has no HTTP gateway.
            secret=secret,
            lease_seconds=LEASE_SECONDS,
            memory_bytes_max=memory_bytes_default(),
            is_memory_measured=True,
        )
    )


class ReplicatedQueue:
    """A coordinator's thread-safe handle to the shared queue."""

    def __init__(self, settings: ReplicaSettings) -> None:
        self._settings = settings
        self._thread = threading.Thread(target=self._run, name="replica", daemon=True)
        self._running: Future[_Running] = Future()
        self._requests: queue.SimpleQueue[Request | None] = queue.SimpleQueue()
        self._on_failure: Callable[[], None] = lambda: None
        self._is_closed = False

    def start(self, *, on_failure: Callable[[], None]) -> None:
        """Recover the state from the data directory, and connect to the peers.

        Raises:
            QuorateError: the directory cannot be used.
            OSError: cannot bind this peer's address.
        """
        self._on_failure = on_failure
        self._thread.start()
        self._running.result()

    def ask(self, request: Request) -> Future[RequestOutcome]:
        """Add the request to the log, and return a future for its outcome."""
        if self._is_closed:
            return failed(AskLater("the coordinator is stopping"))
        running = self._running.result()
        return asyncio.run_coroutine_threadsafe(running.shared.ask(request), running.loop)

    def next(self) -> Request | None:
        """Wait for the next request that this peer has to handle."""
        request = self._requests.get()
        return None if self._is_closed else request

    def complete(self, request: Request, outcome: RequestOutcome) -> None:
        """Complete the request. This call blocks while no leader can be reached."""
        running = self._running.result()
        settling = running.shared.settle(request, outcome)
        completing = asyncio.run_coroutine_threadsafe(settling, running.loop)
        # The call is cancelled if this peer is stopping. Another peer then handles the request.
        with contextlib.suppress(CancelledError):
            if not completing.result():
                _log.warning("request %s was also handled by another peer", request.id)

    def close(self) -> None:
        """Accept no more requests, and make `next` return None. Clients must use another peer."""
        self._is_closed = True
        self._requests.put(None)
        self._call_soon(self._running.result().shared.close)

    def stop(self) -> None:
        """Return unhandled requests to the queue, transfer leadership, and stop the replica."""
        self._call_soon(self._running.result().stopping.set)
        self._thread.join()

    def _call_soon(self, callback: Callable[[], object]) -> None:
        # The event loop has failed, and that failure is already logged.
        with contextlib.suppress(RuntimeError):
            self._running.result().loop.call_soon_threadsafe(callback)

    def _run(self) -> None:
        try:
            run(self._serve())
        except BaseException as error:  # noqa: BLE001 - `start` raises it, or it is logged.
            if self._running.done():
                _log.exception("the replicated queue failed")
                self._on_failure()
            else:
                self._running.set_exception(error)

    async def _serve(self) -> None:
        replica = await Replica.start(disk.with_quota(with_buffers(self._settings)), EnduringHost())
        try:
            shared = SharedQueue(replica, self._requests.put)
            stopping = asyncio.Event()
            self._running.set_result(_Running(asyncio.get_running_loop(), shared, stopping))
            failure = await unless_set(stopping, _until_failed(shared, replica))
            if failure is not None:
                _log.error("the coordinator is stopping after a fatal error", exc_info=failure)
                self._on_failure()
                await stopping.wait()
        finally:
            await replica.stop()
            replica.free_state()


class _Running(NamedTuple):
    """Objects that belong to the replica's thread but are also used by other threads."""

    loop: asyncio.AbstractEventLoop
    shared: SharedQueue
    stopping: asyncio.Event


async def _until_failed(shared: SharedQueue, replica: Replica) -> BaseException | None:
    """Run the queue until it or the replica fails. Returns the error."""
    running = asyncio.create_task(shared.run())
    failing = asyncio.create_task(replica.wait_failed())
    try:
        await asyncio.wait((running, failing), return_when=asyncio.FIRST_COMPLETED)
        return failing.result() if failing.done() else running.exception()
    finally:
        running.cancel()
        failing.cancel()
        await asyncio.gather(running, failing, return_exceptions=True)
