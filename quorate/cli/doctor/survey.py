"""Collects what the nodes say about themselves.

It only reads, needs no leader, and judges nothing. A node that does not answer is a result too.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
import ssl
from collections.abc import Sequence
from dataclasses import dataclass, field
from email.utils import parsedate_to_datetime
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import aiohttp
from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample

from quorate.client.credentials import Credentials
from quorate.client.failover import Object
from quorate.client.send_once import SentOnce, why_not
from quorate.protocol.wire.headers import CLUSTER_ID
from quorate.protocol.wire.ids import wall_ms

HASH_ROUNDS = 5  # How often the nodes are asked in order to find them at the same index.
LOG_ENTRIES = 200
PROBLEMS_PATH = "/statistics/problems"
_OLDEST_RELEASE = (0, 9)  # The checks need the fields of its views.
_FAILURES = (aiohttp.ClientError, OSError, ValueError)


@dataclass(slots=True)
class Node:
    """One member. All but `view` are known only if this host can reach the node itself."""

    id: str
    url: str | None = None  # As the node announces it.
    view: Object = field(default_factory=dict)  # Its `GET /cluster`; empty if nobody could ask it.
    error: str | None = None  # Why `view` is empty.
    samples: list[Sample] = field(default_factory=list)  # Its metrics.
    clock_ahead_seconds: float = 0.0  # Compared with this host's clock. It errs towards zero.
    log: list[Object] = field(default_factory=list)  # Its newest entries, if they were wanted.

    def metric(self, name: str) -> float | None:
        """The value of the metric `quorate_NAME`, if the node reports it."""
        return next((item.value for item in self.samples if item.name == f"quorate_{name}"), None)


@dataclass(slots=True)
class Survey:
    """What the nodes have reported. A node's *view* is its response to `GET /cluster`."""

    nodes: list[Node] = field(default_factory=list)
    failures: dict[str, str] = field(default_factory=dict)  # The error of each URL that failed.
    # The URL of each node that has answered, by its cluster's id and its own.
    clusters: dict[str, dict[str, str]] = field(default_factory=dict)
    hashes: dict[int, dict[str, str]] = field(default_factory=dict)  # By log index and node.
    # When the certificate behind an HTTPS URL expires. It may be that of a gateway or a proxy.
    served_expiries_ms: dict[str, int] = field(default_factory=dict)
    problems: Object = field(default_factory=dict)  # Empty if they could not be read.
    now_ms: int = field(default_factory=wall_ms)

    @property
    def answering(self) -> list[Node]:
        """The nodes whose view is known."""
        return [node for node in self.nodes if node.view]

    @property
    def views(self) -> list[Object]:
        return [node.view for node in self.answering]

    @property
    def newest_view(self) -> Object:
        """The view of the node that has applied the most of the log."""
        return max(self.views, key=lambda view: view["applied_index"])

    @property
    def uncompared(self) -> list[str]:
        """The answering nodes that were never seen at the same log index as another."""
        compared = {id_ for seen in self.hashes.values() if len(seen) > 1 for id_ in seen}
        ids = [node.id for node in self.answering if not node.view["trouble"]]
        return [id_ for id_ in ids if id_ not in compared] if len(ids) > 1 else []


class _Response(NamedTuple):
    text: str
    clock_ahead_seconds: float
    cluster_id: str | None


async def survey(urls: Sequence[str], *, timeout_seconds: float, with_log: bool) -> Survey:
    """Ask the nodes or gateways at *urls*, and then the members that they name.

    Raises:
        ConfigurationError: the token or a TLS file in the environment cannot be used.
    """
    credentials = Credentials.given()
    async with aiohttp.ClientSession(
        timeout=aiohttp.ClientTimeout(total=timeout_seconds), response_class=SentOnce
    ) as http:
        return await _Surveyor(http, credentials, timeout_seconds, with_log=with_log).run(urls)


class _Surveyor:
    def __init__(
        self,
        http: aiohttp.ClientSession,
        credentials: Credentials,
        timeout_seconds: float,
        *,
        with_log: bool,
    ) -> None:
        self._http = http
        self._credentials = credentials
        self._timeout_seconds = timeout_seconds
        self._with_log = with_log
        self._result = Survey()
        self._nodes: dict[str, Node] = {}
        self._routes: dict[str, str] = {}  # For each node, a URL at which it has answered.

    async def run(self, urls: Sequence[str]) -> Survey:
        result = self._result
        await asyncio.gather(*map(self._discover, urls))
        # A token that was meant for HTTPS must not travel without it.
        prefix = "https:" if all(url.startswith("https:") for url in urls) else "http"
        await asyncio.gather(*(self._visit(node, prefix) for node in self._nodes.values()))
        result.nodes = [self._nodes[id_] for id_ in sorted(self._nodes)]
        for _ in range(HASH_ROUNDS):
            if result.uncompared:
                await asyncio.gather(*map(self._ask_members, self._routes.values()))
        served = dict.fromkeys(url for url in self._routes.values() if url.startswith("https:"))
        await asyncio.gather(*map(self._read_certificate, served))
        with_quorum = [url for id_, url in self._routes.items() if self._nodes[id_].view["quorum"]]
        for url in with_quorum:
            result.problems = result.problems or await self._optional(url, PROBLEMS_PATH)
        return result

    async def _discover(self, url: str) -> None:
        try:
            view = await self._view_at(url)
        except _FAILURES as error:
            self._result.failures[url] = why_not(error, seconds=self._timeout_seconds)
            return
        for member in view["members"]:
            node = self._node(member["id"])
            node.url = node.url or member["http"]
        self._routes[view["node_id"]] = url
        self._record_view(view)
        await self._ask_members(url)

    async def _ask_members(self, url: str) -> None:
        """Get the views of the others through a node, which may reach more than this host."""
        for entry in (await self._optional(url, "/cluster/nodes")).get("nodes", ()):
            node = self._node(entry["id"])
            node.url = entry["url"] or node.url
            view = entry["cluster"]
            if error := entry["error"] if view is None else _why_too_old(view):
                node.error = error
            elif view is not None:
                self._record_view(view)

    async def _visit(self, node: Node, prefix: str) -> None:
        """Read the details from the node itself, if its URL begins with *prefix*."""
        url = self._routes.get(node.id) or node.url
        if url is None or not url.startswith(prefix) or url in self._result.failures:
            return
        try:
            view = await self._view_at(url)
        except _FAILURES as error:
            node.error = why_not(error, seconds=self._timeout_seconds)
            return
        if view["node_id"] != node.id:
            return
        self._routes[node.id] = url
        self._record_view(view)
        with contextlib.suppress(*_FAILURES):  # A token for some queues cannot read the metrics.
            await self._read_metrics(node, url)
        if self._with_log:
            page = await self._optional(url, f"/cluster/log?limit={LOG_ENTRIES}")
            node.log = page.get("entries", [])

    async def _read_metrics(self, node: Node, url: str) -> None:
        response = await self._get(url, "/metrics")
        families = text_string_to_metric_families(response.text)
        samples = [sample for family in families for sample in family.samples]
        # A gateway may have passed the request to another node.
        if any(sample.labels.get("node_id") == node.id for sample in samples):
            node.samples, node.clock_ahead_seconds = samples, response.clock_ahead_seconds

    async def _read_certificate(self, url: str) -> None:
        parts = urlsplit(url)
        with contextlib.suppress(*_FAILURES):
            async with asyncio.timeout(self._timeout_seconds):
                _, writer = await asyncio.open_connection(
                    parts.hostname, parts.port or 443, ssl=self._credentials.tls
                )
            expiry = ssl.cert_time_to_seconds(writer.get_extra_info("peercert")["notAfter"])
            writer.transport.abort()
            self._result.served_expiries_ms[url] = expiry * 1000

    def _node(self, node_id: str) -> Node:
        return self._nodes.setdefault(node_id, Node(node_id))

    def _record_view(self, view: Object) -> None:
        node = self._node(view["node_id"])
        node.view = view
        if not view["trouble"]:  # A halted node may have applied a part of an entry.
            self._result.hashes.setdefault(view["applied_index"], {})[node.id] = view["state_hash"]

    async def _view_at(self, url: str) -> Object:
        response = await self._get(url, "/cluster")
        view = None
        with contextlib.suppress(ValueError):
            view = json.loads(response.text)
        if not isinstance(view, dict) or not {"node_id", "members", "version"} <= view.keys():
            raise ValueError("it is not a node of Quorate")
        if reason := _why_too_old(view):
            raise ValueError(reason)
        if cluster_id := view["cluster_id"] or response.cluster_id:
            self._result.clusters.setdefault(cluster_id, {})[view["node_id"]] = url
        return view

    async def _optional(self, url: str, path: str) -> Object:
        """The JSON response, or `{}` if the request fails, or the token does not allow it."""
        value: Any = None
        with contextlib.suppress(*_FAILURES):
            value = json.loads((await self._get(url, path)).text)
        return value if isinstance(value, dict) else {}

    async def _get(self, url: str, path: str) -> _Response:
        sent_ms = wall_ms()
        async with self._http.get(
            url + path,
            headers=self._credentials.headers(url),
            ssl=self._credentials.tls,
            allow_redirects=False,
            raise_for_status=True,
        ) as response:
            skew = _clock_ahead_seconds(response.headers.get("Date", ""), sent_ms)
            return _Response(await response.text(), skew, response.headers.get(CLUSTER_ID))


def _why_too_old(view: Object) -> str | None:
    release = tuple(map(int, re.findall(r"\d+", view["version"])))
    if release >= _OLDEST_RELEASE:
        return None
    return f"it runs Quorate {view['version']}, which is too old for this command: upgrade it"


def _clock_ahead_seconds(date: str, sent_ms: int) -> float:
    """How far the header `Date` lies outside the time that the request took."""
    try:
        seconds = parsedate_to_datetime(date).timestamp()
    except ValueError:
        return 0.0
    # `Date` has whole seconds, so the start of the request is rounded down too.
    return seconds - min(max(seconds, sent_ms // 1000), wall_ms() / 1000)
