"""How long a caller waits for the cluster, according to Celery's and kombu's settings.

A call waits out an election, unless the caller has set a timeout. If the whole cluster is down, the
call fails as with other brokers, and the caller's retry policy decides.

Importing this module wraps kombu's `Producer.publish`, to learn the options of each call.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from contextvars import ContextVar
from functools import wraps
from typing import Any, NamedTuple, TypeVar
from urllib.parse import urlsplit

from kombu import Producer

from quorate.base.errors import OutcomeUnknown

T = TypeVar("T")

CONNECT_SECONDS = 4.0
PROBE_SECONDS = 1.0  # How often a waiting call checks whether any node accepts connections.


class Timeouts(NamedTuple):
    """The timeouts of one attempt, from the application's settings."""

    seconds: float | None
    connect_seconds: float


class CallOptions(NamedTuple):
    """The timeout and the retry policy that the caller has passed to the current call."""

    seconds: float | None = None
    retry_policy: Mapping[str, Any] | None = None


call_options = ContextVar("wishes", default=CallOptions())  # noqa: B039 - It is immutable.


def broker_timeouts(connection: Any) -> Timeouts:
    """Read a connection's timeouts, by the option names of the Redis and RabbitMQ transports."""
    option = connection.transport_options.get
    seconds = _shortest(*map(option, ("socket_timeout", "read_timeout", "write_timeout")))
    connect = option("socket_connect_timeout") or connection.connect_timeout
    return Timeouts(seconds, float(connect or CONNECT_SECONDS))


def backend_timeouts(settings: Any) -> Timeouts:
    connect = settings.get("redis_socket_connect_timeout")
    seconds = _shortest(settings.get("redis_socket_timeout"))
    return Timeouts(seconds, float(connect or CONNECT_SECONDS))


class Watchdog:
    """Cancels calls that time out or whose cluster is down. Use it on the I/O thread."""

    def __init__(self, urls: tuple[str, ...]) -> None:
        self._urls = urls
        self._probe: asyncio.Task[bool] | None = None  # All waiting calls share it.
        self._probed_at = 0.0

    async def run(self, work: Callable[[], Awaitable[T]], timeouts: Timeouts) -> T:
        """Await *work*. Raises `OutcomeUnknown` if the watchdog has cancelled it."""
        loop = asyncio.get_running_loop()
        limit = asyncio.timeout(timeouts.seconds)
        is_down = has_ended = False
        timer: asyncio.TimerHandle

        def probe() -> None:
            self._shared_probe(timeouts.connect_seconds).add_done_callback(on_probed)

        def on_probed(probed: asyncio.Task[bool]) -> None:
            nonlocal timer, is_down
            if has_ended or limit.expired() or probed.cancelled():
                return
            is_down = not probed.result()
            if is_down:
                limit.reschedule(loop.time())
            else:
                timer = loop.call_later(PROBE_SECONDS, probe)

        timer = loop.call_later(PROBE_SECONDS, probe)
        try:
            async with limit:
                return await work()
        except TimeoutError:
            if not limit.expired():
                raise
        finally:
            has_ended = True
            timer.cancel()
        seconds = timeouts.seconds
        why = "no node accepts connections" if is_down else f"timed out after {seconds:g} s"
        raise OutcomeUnknown(f"request to {', '.join(self._urls)} failed: {why}")

    def _shared_probe(self, seconds: float) -> asyncio.Task[bool]:
        loop, probe = asyncio.get_running_loop(), self._probe
        is_stale = loop.time() - self._probed_at >= PROBE_SECONDS
        if probe is None or probe.get_loop() is not loop or (probe.done() and is_stale):
            probe = self._probe = asyncio.create_task(self._is_any_up(seconds))
            self._probed_at = loop.time()
        return probe

    async def _is_any_up(self, seconds: float) -> bool:
        return any(await asyncio.gather(*(_accepts(url, seconds) for url in self._urls)))


async def _accepts(url: str, seconds: float) -> bool:
    parts = urlsplit(url)
    with suppress(OSError):
        async with asyncio.timeout(seconds):
            _, writer = await asyncio.open_connection(parts.hostname, parts.port)
        writer.close()
        return True
    return False


def _shortest(*seconds: Any) -> float | None:
    """The shortest timeout that is set. Settings may be strings, as they are with Airflow."""
    return min((float(timeout) for timeout in seconds if timeout), default=None)


def _with_call_options(publish: Any) -> Any:
    """kombu passes a timeout to the publish, but not to the connect and declares before it."""

    @wraps(publish)
    def call(*args: Any, **options: Any) -> Any:
        seconds = _shortest(options.get("timeout"), options.get("confirm_timeout"))
        policy = (options.get("retry_policy") or {}) if options.get("retry") else None
        token = call_options.set(CallOptions(seconds, policy))
        try:
            return publish(*args, **options)
        finally:
            call_options.reset(token)

    return call


Producer.publish = _with_call_options(Producer.publish)
