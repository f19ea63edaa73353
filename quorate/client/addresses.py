"""Failover between the addresses of one host name, which may belong to different nodes.

aiohttp takes the first address that accepts a TCP connection, but a frozen node still does that. So
here an address counts only once the node has answered.
"""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any, TypeVar

import aiohttp
from aiohttp.abc import ResolveResult
from yarl import URL

T = TypeVar("T")

HEAD_START_SECONDS = 0.5  # After this time without a response, the next address is tried too.

_failed: dict[str, list[str]] = {}  # By URL, the addresses that have failed. The newest is last.


class Address(aiohttp.ThreadedResolver):
    """One IP address of a URL's host, as an aiohttp resolver that returns only that address."""

    def __init__(self, url: str, resolved: ResolveResult, *, has_others: bool) -> None:
        super().__init__()
        self._url, self._resolved = url, resolved
        self.has_others = has_others

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        """Return the fixed address. Another host, such as the target of a redirect, uses DNS."""
        if (host, port) == (self._resolved["hostname"], self._resolved["port"]):
            return [self._resolved]
        return await super().resolve(host, port, family)

    def avoid(self) -> None:
        """Let this process try the other addresses first from now on."""
        address = self._resolved["host"]
        others = [other for other in _failed.get(self._url, ()) if other != address]
        _failed[self._url] = [*others, address]


async def addresses_of(url: str) -> Sequence[Address | None]:
    """The addresses to try, in order. None lets aiohttp resolve the host and report any error."""
    parts = URL(url)
    host = parts.raw_host or ""
    with suppress(ValueError):
        ipaddress.ip_address(host)
        return [None]
    try:
        results = await aiohttp.ThreadedResolver().resolve(host, parts.port or 0, socket.AF_UNSPEC)
    except OSError:
        return [None]
    by_address = {result["host"]: result for result in results}
    failed = _failed[url] = [address for address in _failed.get(url, ()) if address in by_address]
    order = [*(address for address in by_address if address not in failed), *failed]
    return [
        Address(url, by_address[address], has_others=len(by_address) > 1) for address in order
    ] or [None]


async def first_to_open(
    addresses: Sequence[Address | None],
    open_: Callable[[Address | None], Coroutine[Any, Any, T]],
    close: Callable[[T], Awaitable[None]],
) -> T:
    """Return the first connection that opens, as in RFC 8305. If all fail, raise one error."""
    if len(addresses) == 1:
        return await open_(addresses[0])
    untried, winner = list(addresses), None
    attempts: list[asyncio.Task[T]] = []
    try:
        while winner is None:
            if untried:
                attempts.append(asyncio.create_task(open_(untried.pop(0))))
            winner = await _next_winner(attempts, HEAD_START_SECONDS if untried else None)
        for address in filter(None, addresses[: attempts.index(winner)]):
            address.avoid()
        await _discard([attempt for attempt in attempts if attempt is not winner], close)
    except BaseException:
        await _discard(attempts, close)
        raise
    return winner.result()


async def _next_winner(
    attempts: list[asyncio.Task[T]], seconds: float | None
) -> asyncio.Task[T] | None:
    """Wait up to *seconds* for an attempt to end. Return a successful one; raise if all failed."""
    running = [attempt for attempt in attempts if not attempt.done()]
    if not running:
        raise _most_informative([error for attempt in attempts if (error := attempt.exception())])
    await asyncio.wait(running, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
    return next((task for task in attempts if task.done() and not task.exception()), None)


async def _discard(attempts: list[asyncio.Task[T]], close: Callable[[T], Awaitable[None]]) -> None:
    for attempt in attempts:
        attempt.cancel()
    for result in await asyncio.gather(*attempts, return_exceptions=True):
        if not isinstance(result, BaseException):
            await close(result)


def _most_informative(errors: list[BaseException]) -> BaseException:
    """Prefer any other error, such as a server's refusal, to a plain failure to connect."""
    return min(errors, key=lambda error: type(error) is aiohttp.ClientConnectorError)
