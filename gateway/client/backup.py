"""Downloads a backup from any node. The file gets its final name only when it is complete."""

from __future__ import annotations

import asyncio
import itertools
import json
from collections.abc import Sequence
from pathlib import Path

import aiohttp

from quorate.cluster.errors import NoQuorum, StorageDamaged
from quorate.cluster.snapshots.copies import save
from quorate.gateway.client.credentials import Credentials
from quorate.gateway.client.errors import refusal
from quorate.gateway.client.rotation import Rotation
from quorate.gateway.client.send_once import send_once, why_not
from quorate.gateway.client.urls import without_password

PATH = "/cluster/backup"
CONNECT_SECONDS = 3.0
# Time limit for the response headers and for each chunk of the body. A node first writes the whole
# state to its own disk, which takes about 10 seconds for a million tasks.
SILENCE_SECONDS = 300.0
# Pause after all nodes have been asked. Retries are expensive, because each one may make a node
# write its whole state to disk.
PAUSE_SECONDS = 1.0
_PART_BYTES = 1024 * 1024
_OVERLOADED = 429


class _NotSent(Exception):
    """The node cannot send a backup now, but another node may be able to."""


async def save_backup(
    urls: Sequence[str], path: Path, *, patience_seconds: float, credentials: Credentials
) -> int:
    """Save a backup as *path*, from the first node that sends a complete one; return its size.

    Raises:
        NoQuorum: no node sent a complete backup, even after retries for *patience_seconds*.
        RequestRefused: a node refused the request.
        StorageError: the file cannot be written.
    """
    clock, nodes = asyncio.get_running_loop(), Rotation(urls)
    until = clock.time() + patience_seconds
    timeout = aiohttp.ClientTimeout(
        total=None, sock_connect=CONNECT_SECONDS, sock_read=SILENCE_SECONDS
    )
    async with aiohttp.ClientSession(timeout=timeout, middlewares=(send_once,)) as session:
        for tries in itertools.count(1):
            url = nodes.first
            nodes.avoid(url)
            try:
                return await _download(session, url, path, credentials)
            except aiohttp.ConnectionTimeoutError as error:
                reason = why_not(error, seconds=CONNECT_SECONDS)
            except (aiohttp.ClientError, TimeoutError) as error:
                reason = why_not(error, seconds=SILENCE_SECONDS)
            except (_NotSent, StorageDamaged) as error:
                reason = str(error)
            if tries >= len(nodes) and clock.time() >= until:
                node = without_password(url)
                raise NoQuorum(f"no node sent a backup; last error from {node}: {reason}")
            if tries % len(nodes) == 0:
                await asyncio.sleep(PAUSE_SECONDS)
    raise AssertionError("unreachable: the loop is endless")


async def _download(
    session: aiohttp.ClientSession, url: str, path: Path, credentials: Credentials
) -> int:
    """Save what one node sends, and return its size."""
    headers, tls = credentials.headers(url), credentials.tls
    async with session.get(f"{url}{PATH}", headers=headers, ssl=tls) as answer:
        if answer.status >= 400:
            refused = refusal(answer.status, _problem(await answer.read()))
            if answer.status >= 500 or answer.status == _OVERLOADED:
                raise _NotSent(refused.detail)
            raise refused
        return await save(answer.content.iter_chunked(_PART_BYTES), path)


def _problem(content: bytes) -> dict[str, object]:
    """Decode an error response. Returns {} if it is not a JSON object, such as a proxy's page."""
    try:
        problem = json.loads(content)
    except ValueError:
        return {}
    return problem if isinstance(problem, dict) else {}
