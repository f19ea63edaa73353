"""Ask the other nodes over HTTP how each of them sees the cluster.

Concurrent callers share one round of requests. If a node does not answer in time, the result still
lists it, with an error message.
"""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Iterable
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import aiohttp

from quorate.client.send_once import SentOnce, why_untrusted
from quorate.cluster.replica import Replica
from quorate.cluster.replication.status import MemberStatus
from quorate.gateway.access.peers import Peers

TIMEOUT_SECONDS = 1.0  # How long a node may take to answer.
ANY_HOSTS = ("0.0.0.0", "::")  # noqa: S104 - Nodes that listen on all addresses announce these.


class MemberView(NamedTuple):
    """One member, and its response; either `response` or `error` is None."""

    id: str
    url: str | None
    response: dict[str, Any] | None
    error: str | None


class MemberViews:
    """The views of all members except this node."""

    def __init__(self, replica: Replica, peers: Peers) -> None:
        self._replica = replica
        self._peers = peers
        self._round: asyncio.Task[list[MemberView]] | None = None
        # The session keeps its connections open for a while.
        self._http: aiohttp.ClientSession | None = None

    async def ask(self) -> list[MemberView]:
        """Each other member's own view, in the order of the members."""
        if self._round is None or self._round.done():
            self._round = asyncio.create_task(self._ask_cluster())
        return await asyncio.shield(self._round)

    async def close(self) -> None:
        """Cancel the requests in progress, and close the connections."""
        if self._round is not None:
            self._round.cancel()
            await asyncio.gather(self._round, return_exceptions=True)
        if self._http is not None:
            await self._http.close()

    async def read(self, path: str) -> list[dict[str, Any]]:
        """Send `GET path` to the other members, and return the successful responses."""
        return [view.response for view in await self._ask_all(path) if view.response is not None]

    async def committed(self, index: int) -> tuple[str, float] | None:
        """The node that appended this log entry, and how long a majority took to store it."""
        for view in await self._ask_all(f"/cluster/log?from={index}&limit=1"):
            for entry in (view.response or {}).get("entries", ()):
                seconds = entry.get("commit_seconds")
                if entry["index"] == index and seconds is not None:
                    return view.id, seconds
        return None

    async def _ask_all(self, path: str) -> list[MemberView]:
        if self._http is None:
            self._http = aiohttp.ClientSession(
                timeout=aiohttp.ClientTimeout(total=TIMEOUT_SECONDS),
                response_class=SentOnce,
                cookie_jar=aiohttp.DummyCookieJar(),
            )
        members = self._replica.status().members
        others = [member for member in members if member.id != self._replica.node_id]
        requests = (_ask(self._http, member, members, path, self._peers) for member in others)
        return await asyncio.gather(*requests)

    async def _ask_cluster(self) -> list[MemberView]:
        return [
            _checked(view, self._replica.cluster_id) for view in await self._ask_all("/cluster")
        ]


def url_of(member: MemberStatus, members: Iterable[MemberStatus]) -> str | None:
    """The member's HTTP URL as other hosts reach it; None if it is unknown.

    If several *members* announce the same URL, its name means something else on each host.
    """
    url = urlsplit(member.http or "")
    if url.scheme not in ("http", "https"):
        return None
    is_shared = any(other.http == member.http and other.id != member.id for other in members)
    if url.hostname not in ANY_HOSTS and not is_shared:
        return member.http
    host = member.raft.rpartition(":")[0]
    return f"{url.scheme}://{host}:{url.port}"


async def _ask(
    http: aiohttp.ClientSession,
    member: MemberStatus,
    members: Iterable[MemberStatus],
    path: str,
    peers: Peers,
) -> MemberView:
    url = url_of(member, members)
    if url is None:
        return MemberView(member.id, None, None, "it has not connected since this node started")
    headers = peers.headers(member.id, path)
    try:
        async with http.get(
            f"{url}{path}", headers=headers, ssl=peers.tls, allow_redirects=False
        ) as response:
            body = json.loads(await response.read())
    except TimeoutError:
        error = f"it did not answer within {TIMEOUT_SECONDS:g} s"
    except aiohttp.ClientConnectorCertificateError as refusal:
        error = why_untrusted(refusal)
    except aiohttp.ClientConnectorError as refusal:
        number = refusal.os_error.errno
        reason = os.strerror(number).lower() if number else str(refusal.os_error)
        error = f"it does not answer: {reason}"
    except (aiohttp.ClientError, OSError, ValueError) as failure:
        error = f"its answer is invalid: {failure}"
    else:
        if response.status == 200 and isinstance(body, dict):
            return MemberView(member.id, url, body, None)
        if response.status == 401:  # Its detail would ask the user for a token.
            error = "it runs, but refuses this node: give all nodes the same --secret-file"
            return MemberView(member.id, url, None, error)
        error = str(body.get("detail")) if isinstance(body, dict) else "its answer is invalid"
    return MemberView(member.id, url, None, error)


def _checked(view: MemberView, cluster_id: str) -> MemberView:
    """Return *view*, with an error instead of its response if the wrong node answered."""
    theirs = (view.response or {}).get("cluster_id")
    if theirs and cluster_id and theirs != cluster_id:
        return view._replace(response=None, error=f"it belongs to the cluster {theirs}")
    if view.response is None or view.response.get("node_id") == view.id:
        return view
    return view._replace(response=None, error="another program answers at its address")
