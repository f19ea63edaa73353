"""Send a streamed response, disconnect clients that stop reading, and let browsers reconnect."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import web

EVENT_STREAM = "text/event-stream"
EVENT_HEADERS = {
    "Content-Type": f"{EVENT_STREAM}; charset=utf-8",
    "Cache-Control": "no-store",
    "X-Accel-Buffering": "no",  # nginx would buffer 4 KiB before it forwards anything.
}
LAST_SEEN = "Last-Event-ID"
RETRY_MS = 1_000  # How long a client waits before it reconnects.
_TRY_AGAIN = frozenset({429, 502, 503, 504})
STALLED_SECONDS = 15.0  # A client that reads nothing for this long is disconnected.


async def send(request: web.Request, response: web.StreamResponse, piece: bytes) -> None:
    """Send *piece*, and disconnect the client if it has stopped reading.

    Raises:
        ConnectionError: the client has disconnected, or was disconnected.
    """
    async with unless_stalled(request, STALLED_SECONDS):
        await response.write(piece)


@asynccontextmanager
async def unless_stalled(request: web.Request, seconds: float) -> AsyncIterator[None]:
    """Disconnect the client of *request* if it reads nothing for *seconds* during the context.

    A client that reads slowly may take as long as it needs.

    Raises:
        ConnectionResetError: the client was disconnected.
    """
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def check(unread_before: int | None) -> None:
        nonlocal timer
        transport = request.transport
        unread = 0 if transport is None else transport.get_write_buffer_size()
        if unread == unread_before:  # No progress since the last check: expire the timeout now.
            limit.reschedule(loop.time())
        else:
            timer = loop.call_later(seconds / 2, check, unread)

    timer = loop.call_later(seconds / 2, check, None)
    try:
        async with asyncio.timeout(None) as limit:
            yield
    except TimeoutError:
        if request.transport is not None:
            request.transport.abort()
        raise ConnectionResetError(f"the client read nothing for {seconds:g} seconds") from None
    finally:
        timer.cancel()


def is_event_source(request: web.Request) -> bool:
    """Whether the `Accept` header indicates that a browser's `EventSource` sent the request."""
    return request.headers.get("Accept") == EVENT_STREAM


def reconnecting(request: web.Request, response: web.StreamResponse) -> web.StreamResponse:
    """If the client is an `EventSource`, turn a temporary error into a stream that ends at once.

    An `EventSource` reconnects after the end of a stream, but never after a status other than 200
    (HTML standard, §9.2.3).
    """
    if response.status not in _TRY_AGAIN or response.prepared or not is_event_source(request):
        return response
    return web.Response(
        text=f"retry: {RETRY_MS}\n: {response.status} {response.reason}\n\n",
        content_type=EVENT_STREAM,
        headers={"Cache-Control": "no-store"},
    )
