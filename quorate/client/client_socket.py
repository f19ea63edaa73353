"""aiohttp's WebSocket, extended to report the parts of a message as they arrive.

This needs private names of aiohttp, which no other module of the client may use.
"""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import aiohttp

from quorate.protocol.wire.headers import CLUSTER_ID

# Before 3.14, aiohttp notices only whole messages. It closes a connection on which one is slow.
NOTICES_PARTS = hasattr(aiohttp.ClientWebSocketResponse, "_on_data_received")


class ClientSocket(aiohttp.ClientWebSocketResponse):
    """A WebSocket that calls `on_data` whenever data arrives, even part of a message.

    Open it with aiohttp's `heartbeat` option set.
    """

    on_data: Callable[[], None] | None = None

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        if not NOTICES_PARTS and self._conn is not None:
            self._watch(self._conn.protocol)

    @property
    def transport(self) -> Any:
        """The socket's transport, or None if aiohttp no longer keeps it in these private names."""
        return getattr(getattr(self, "_writer", None), "transport", None)

    @property
    def address(self) -> tuple[str, int] | None:
        """The server's IP address and port. None if they are unknown, or after a redirect."""
        peer = self.get_extra_info("peername")
        return None if not peer or self._response.history else (peer[0], peer[1])

    @property
    def cluster_id(self) -> str:
        """The id that the node has sent in the handshake. It may be empty."""
        return self._response.headers.get(CLUSTER_ID, "")

    def _on_data_received(self) -> None:  # aiohttp calls this to reset its ping timer.
        if NOTICES_PARTS:
            super()._on_data_received()
        elif not (self._closed or self._closing):
            self._reset_heartbeat()
        if self.on_data is not None:
            self.on_data()

    def _watch(self, protocol: Any) -> None:
        parser = getattr(protocol, "_payload_parser", None)
        if parser is None:
            return

        def feed_data(data: bytes) -> Any:
            self._on_data_received()
            return parser.feed_data(data)

        protocol._payload_parser = SimpleNamespace(feed_data=feed_data, feed_eof=parser.feed_eof)
