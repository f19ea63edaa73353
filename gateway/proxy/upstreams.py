"""The nodes behind a proxy: which are up, and which is tried first.

The proxy regularly requests `/livez` from each node. These probes also detect nodes that still
accept connections but no longer respond, and nodes of another cluster. If the proxy must not expose
open nodes, the first probe after each interruption also checks that the node asks for a token.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager
from http import HTTPStatus
from typing import Literal

import aiohttp
from aiohttp import web

from quorate.base.errors import ConfigurationError
from quorate.client.credentials import Credentials
from quorate.client.known_cluster import OtherCluster, known_cluster
from quorate.client.rotation import Rotation
from quorate.client.urls import without_password
from quorate.gateway.access import tokens
from quorate.gateway.schema.problems import Problem
from quorate.protocol.wire.headers import CLUSTER_ID

PROBE_SECONDS = 0.5  # Pause between two probes of a node.
PROBE_TIMEOUT_SECONDS = 1.0
FAILED_PROBES_MAX = 3  # A node is down after this many in a row, or one refused connection.

_log = logging.getLogger(__name__)


def target_of(request: web.Request) -> str:
    """Return the path and query as the client sent them.

    The result begins with a slash, so appending it to a node's URL cannot change the host.

    Raises:
        Problem: the request's target is not a path.
    """
    target = request.raw_path
    if not target.startswith("/"):
        raise Problem("bad_request", f"{target[:100]!r} is not a path: a path begins with a slash")
    return target


def is_refused(error: BaseException) -> bool:
    """Whether the host refused the connection. False for DNS errors, timeouts and local errors."""
    return isinstance(error, aiohttp.ClientConnectorError) and isinstance(
        error.os_error, ConnectionRefusedError
    )


class OpenNode(ConfigurationError):
    """The proxy would let other hosts use a node that needs no token."""


class Upstream:
    """One node, and the requests in progress on it."""

    def __init__(self, name: str, url: str, *, is_up: bool = True) -> None:
        self.name = name
        self.url = url
        self.is_up = is_up  # It stays up until a connection attempt fails or several probes fail.
        self._has_logged = is_up  # A node that begins as down still needs its reason in the log.
        # The requests in progress. The value is True if the request is an endless stream.
        self._requests: dict[asyncio.Timeout, bool] = {}

    def __str__(self) -> str:
        return without_password(self.url)

    @asynccontextmanager
    async def track_request(self, *, is_stream: bool = False) -> AsyncIterator[asyncio.Timeout]:
        """Track a request to the node. If the node goes down, the request gets a TimeoutError."""
        async with asyncio.timeout(None) as until_down:
            self._requests[until_down] = is_stream
            try:
                yield until_down
            finally:
                del self._requests[until_down]

    def mark_as_stream(self, request: asyncio.Timeout) -> None:
        """Record that the response to a *request* from `track_request` is a stream."""
        self._requests[request] = True

    def abort_requests(self, *, streams_only: bool) -> None:
        """Raise TimeoutError in the requests in progress."""
        now = asyncio.get_running_loop().time()
        for until_down, is_stream in self._requests.items():
            if is_stream or not streams_only:
                until_down.reschedule(now)

    def mark_unreachable(self, error: Exception) -> None:
        """Skip the node after a failed connection, until it responds to a probe.

        Requests in progress on the node are aborted only if the connection was refused. After other
        errors they continue, because the cause may be just a lost packet.
        """
        self._set_health(is_up=False, why=str(error) or type(error).__name__)
        if is_refused(error):
            self.abort_requests(streams_only=False)

    def mark(self, *, is_up: bool, why: str = "it responds") -> None:
        """Record whether the node is up; if it is down, abort the requests in progress."""
        self._set_health(is_up=is_up, why=why)
        if not is_up:
            self.abort_requests(streams_only=False)

    def _set_health(self, *, is_up: bool, why: str) -> None:
        if is_up == self.is_up and self._has_logged:
            return  # Log only changes.
        self.is_up, self._has_logged = is_up, True
        level = logging.INFO if is_up else logging.WARNING
        _log.log(level, "%s at %s is %s: %s", self.name, self, "up" if is_up else "down", why)


class Upstreams:
    """All nodes. The node that responded most recently is tried first, then the others in order."""

    def __init__(
        self,
        urls: Mapping[str, str],
        trust: Credentials | None = None,
        *,
        needs_closed_nodes: bool = False,
    ) -> None:
        self._needs_closed_nodes = needs_closed_nodes
        self._trust = trust or Credentials()
        self._all = Rotation(
            Upstream(name, url, is_up=not needs_closed_nodes) for name, url in urls.items()
        )
        self._cluster = known_cluster(urls.values())

    @property
    def tls(self) -> ssl.SSLContext | Literal[True]:
        """The TLS settings for requests to the nodes."""
        return self._trust.tls

    def in_turn(self) -> Iterator[Upstream]:
        """The nodes that are up, in the order in which to try them."""
        return (upstream for upstream in self._all if upstream.is_up)

    def prefer(self, upstream: Upstream) -> None:
        """Try *upstream* first from now on."""
        self._all.prefer(upstream)

    def end_streams(self) -> None:
        """Abort all streams, because they never end by themselves. Let other requests finish."""
        for upstream in self._all:
            upstream.abort_requests(streams_only=True)

    async def probe_all(self, session: aiohttp.ClientSession) -> None:
        """Probe every node once. The first in the list that responds decides on the cluster.

        Raises:
            OpenNode: a node needs no token, but must.
        """
        nodes = list(self._all)
        probes = (self._probe(upstream, session, may_be_new=True) for upstream in nodes)
        results = await asyncio.gather(*probes, return_exceptions=True)
        for upstream, cluster_id in zip(nodes, results, strict=True):
            if isinstance(cluster_id, OpenNode):
                raise OpenNode(f"{cluster_id}. {tokens.REMEDY}")
            if isinstance(cluster_id, str):
                self._responded(upstream, cluster_id)

    async def watch(self, session: aiohttp.ClientSession) -> None:
        """Probe every node until cancelled."""
        async with asyncio.TaskGroup() as group:
            for upstream in self._all:
                group.create_task(self._watch(upstream, session))

    def __str__(self) -> str:
        return ", ".join(map(str, self._all)) + self._cluster.remark

    async def _watch(self, upstream: Upstream, session: aiohttp.ClientSession) -> None:
        failed_probes = 0
        while True:
            try:
                may_be_new = failed_probes > 0 or not upstream.is_up
                cluster_id = await self._probe(upstream, session, may_be_new=may_be_new)
            except Exception as error:  # noqa: BLE001 - Any error is a failed probe; probing must continue.
                failed_probes += 1
                is_certain = is_refused(error) or isinstance(error, OpenNode)
                if failed_probes >= FAILED_PROBES_MAX or is_certain:
                    upstream.mark(is_up=False, why=str(error) or "no response")
            else:
                failed_probes = 0
                self._responded(upstream, cluster_id)
            await asyncio.sleep(PROBE_SECONDS)

    async def _probe(
        self, upstream: Upstream, session: aiohttp.ClientSession, *, may_be_new: bool
    ) -> str:
        """Return the id of the node's cluster, which may be empty.

        Only a restart can open a node. Other probes do not ask, because a node counts each 401.
        """
        timeout = aiohttp.ClientTimeout(total=PROBE_TIMEOUT_SECONDS)
        if self._needs_closed_nodes and may_be_new:
            async with session.get(
                f"{upstream.url}/access", timeout=timeout, ssl=self.tls
            ) as access:
                if access.status != HTTPStatus.UNAUTHORIZED:
                    access.raise_for_status()
                    raise OpenNode(
                        f"{upstream.name} needs no token, and other hosts can reach this gateway"
                    )
        async with session.get(f"{upstream.url}/livez", timeout=timeout, ssl=self.tls) as response:
            await response.read()
            return response.headers.get(CLUSTER_ID, "")

    def _responded(self, upstream: Upstream, cluster_id: str) -> None:
        former = self._cluster.id
        try:
            self._cluster.meet(upstream.url, cluster_id)
        except OtherCluster as error:
            upstream.mark(is_up=False, why=str(error))
        else:
            if former and former != self._cluster.id:
                for node in self._all:  # Their next probes show which cluster they belong to.
                    node.mark(is_up=False, why=f"the cluster {former} was replaced")
            upstream.mark(is_up=True)
