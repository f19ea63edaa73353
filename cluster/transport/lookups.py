"""Looks up the host names of other nodes, with at most one look-up at a time for each name.

A look-up cannot be stopped, and the look-up of an unknown name can take many seconds. An event loop
has only a few threads for look-ups. If each connection attempt started a new look-up, one
unresolvable name would soon occupy all these threads and block the look-ups of other names.
"""

from __future__ import annotations

import asyncio
import socket


class Lookups:
    """The look-ups in progress."""

    def __init__(self) -> None:
        self._running: dict[str, asyncio.Task[list[str]]] = {}

    async def find(self, host: str) -> list[str]:
        """Return the IP addresses of *host*. If this is cancelled, the look-up continues.

        Raises:
            OSError: the name cannot be resolved.
        """
        running = self._running.get(host)
        if running is None:
            running = asyncio.get_running_loop().create_task(_look_up(host))
            self._running[host] = running
            running.add_done_callback(lambda done: self._ended(host, done))
        # From Python 3.14 on, `shield` would log a failure that comes after a cancellation.
        await asyncio.wait([running])
        return running.result()

    def stop(self) -> None:
        """Cancel the tasks that wait for look-ups."""
        for running in self._running.values():
            running.cancel()

    def _ended(self, host: str, done: asyncio.Task[list[str]]) -> None:
        del self._running[host]
        if not done.cancelled():
            done.exception()  # Keeps asyncio from logging "exception was never retrieved".


async def _look_up(host: str) -> list[str]:
    found = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    return [str(address[0]) for *_, address in found]
