"""Downloads a backup from any node. The file gets its final name only when it is complete."""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections.abc import AsyncIterator, Awaitable, Sequence
from pathlib import Path
from typing import BinaryIO, TypeVar

import aiohttp

from quorate.base.backups.saving import save
from quorate.base.backups.targets import Target, opened
from quorate.base.errors import NoQuorum, StorageDamaged, StorageError
from quorate.client.credentials import Credentials
from quorate.client.errors import refusal_in
from quorate.client.known_cluster import KnownCluster, OtherCluster, known_cluster
from quorate.client.rotation import Rotation
from quorate.client.send_once import SentOnce, why_not
from quorate.client.urls import without_password
from quorate.protocol.wire.headers import CLUSTER_ID

PATH = "/cluster/backup"
CONNECT_SECONDS = 3.0
# Time limit for the response headers and for each chunk of the body. A node first writes the whole
# state to its own disk, which takes about 10 seconds for a million tasks.
SILENCE_SECONDS = 300.0
# A node that is writing its state answers other requests meanwhile, and a frozen one does not. So
# `/livez` is requested after each period of silence, and must answer within `PROBE_SECONDS`.
QUIET_SECONDS = 1.0
PROBE_SECONDS = 5.0
# Pause after all nodes have been asked. Retries are expensive, because each one may make a node
# write its whole state to disk.
PAUSE_SECONDS = 1.0
_PART_BYTES = 1024 * 1024
_OVERLOADED = 429
_log = logging.getLogger(__name__)

T = TypeVar("T")


class _NotSent(Exception):
    """The node cannot send a backup now, but another node may be able to."""


async def save_backup(
    urls: Sequence[str],
    target: Path | BinaryIO | Target,
    *,
    patience_seconds: float,
    credentials: Credentials,
) -> int:
    """Save a backup from the first node that sends a complete one, and return its size.

    Raises:
        NoQuorum: no node sent a complete backup, even after retries for *patience_seconds*.
        RequestRefused: a node refused the request.
        StorageError: *target* cannot be written, or is a pipe that got only a part of a backup.
    """
    clock, nodes, cluster = asyncio.get_running_loop(), Rotation(urls), known_cluster(urls)
    timeout = aiohttp.ClientTimeout(
        total=None, sock_connect=CONNECT_SECONDS, sock_read=SILENCE_SECONDS
    )
    async with (
        opened(target) as output,
        aiohttp.ClientSession(timeout=timeout, response_class=SentOnce) as session,
    ):
        until = clock.time() + patience_seconds
        for tries in itertools.count(1):
            url = nodes.first
            nodes.avoid(url)
            try:
                return await _Download(session, url, credentials).save(output, cluster)
            except aiohttp.ConnectionTimeoutError as error:
                reason = why_not(error, seconds=CONNECT_SECONDS)
            except aiohttp.ClientPayloadError:
                reason = "the download was cut off, as when a node stops or a token is revoked"
            except (aiohttp.ClientError, TimeoutError) as error:
                reason = why_not(error, seconds=SILENCE_SECONDS)
            except (_NotSent, OtherCluster, StorageDamaged) as error:
                reason = str(error)
            node = without_password(url)
            if output.sent_bytes:
                raise StorageError(
                    f"{output.name} got an incomplete backup, because {node} failed after"
                    f" {output.sent_bytes:,} bytes: {reason}"
                )
            if tries >= len(nodes) and clock.time() >= until:
                raise NoQuorum(f"no node sent a backup; last error from {node}: {reason}")
            if tries <= len(nodes):
                _log.warning("no backup from %s, trying again: %s", node, reason)
            if tries % len(nodes) == 0:
                await asyncio.sleep(PAUSE_SECONDS)
    raise AssertionError("unreachable: the loop is endless")


class _Download:
    """One attempt to get a backup from one node."""

    def __init__(self, session: aiohttp.ClientSession, url: str, credentials: Credentials) -> None:
        self._session = session
        self._url = url
        self._credentials = credentials

    async def save(self, output: Target, cluster: KnownCluster) -> int:
        """Save what the node sends, and return its size."""
        async with await self._unless_frozen(self._get(PATH)) as response:
            cluster.meet(self._url, response.headers.get(CLUSTER_ID, ""))
            if response.status >= 400:
                content = await self._unless_frozen(response.read())
                refused = refusal_in(response.status, content)
                if response.status >= 500 or response.status == _OVERLOADED:
                    raise _NotSent(refused.detail)
                raise refused
            return await save(self._parts(response), output)

    async def _get(self, path: str) -> aiohttp.ClientResponse:
        headers, tls = self._credentials.headers(self._url), self._credentials.tls
        return await self._session.get(f"{self._url}{path}", headers=headers, ssl=tls)

    async def _parts(self, response: aiohttp.ClientResponse) -> AsyncIterator[bytes]:
        while part := await self._unless_frozen(response.content.read(_PART_BYTES)):
            yield part

    async def _unless_frozen(self, arrival: Awaitable[T]) -> T:
        """Wait for something from the node. Raise `_NotSent` if the node stops responding."""
        arriving = asyncio.ensure_future(arrival)
        probing = asyncio.create_task(self._probe_until_failure())
        try:
            await asyncio.wait((arriving, probing), return_when=asyncio.FIRST_COMPLETED)
            if not arriving.done():
                raise _NotSent(f"it does not respond: {probing.result()}")
            return arriving.result()
        finally:
            arriving.cancel()
            probing.cancel()
            await asyncio.gather(arriving, probing, return_exceptions=True)

    async def _probe_until_failure(self) -> str:
        """Probe until one fails, and return why. A response of any status counts as alive."""
        try:
            while True:
                await asyncio.sleep(QUIET_SECONDS)
                async with asyncio.timeout(PROBE_SECONDS), await self._get("/livez") as response:
                    await response.read()
        except aiohttp.ConnectionTimeoutError as error:
            return why_not(error, seconds=CONNECT_SECONDS)
        except (aiohttp.ClientError, TimeoutError) as error:
            return why_not(error, seconds=PROBE_SECONDS)
