"""The HTTP application.

It serves the API from this node's replica. Until the replica is available, the API answers 503.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

from aiohttp import web

from quorate.cluster.replica import Replica
from quorate.gateway.access.authenticator import Authenticator
from quorate.gateway.access.permits import acting_with
from quorate.gateway.access.roles import ALL, Roles
from quorate.gateway.access.shared_settings import DEFAULT_SHARED, SharedSettings
from quorate.gateway.access.tls import ServerTls
from quorate.gateway.pages import docs
from quorate.gateway.pages.catalogue import STREAMS
from quorate.gateway.pages.dashboard import add_dashboard
from quorate.gateway.pages.reports import add_reports
from quorate.gateway.pages.values import with_large_result
from quorate.gateway.resources.catalogue import ROUTES
from quorate.gateway.resources.tasks import get_task
from quorate.gateway.resources.work_problems import observe_progress
from quorate.gateway.routing.calls import exchange
from quorate.gateway.routing.negotiation import accept_header, weight
from quorate.gateway.routing.resource import Route, StreamHandler
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server.bodies import BODY_BYTES_MAX
from quorate.gateway.server.listener import EDGE, Edge, HttpHandler, handle_errors
from quorate.gateway.server.measurements import NO_ROUTE, Measures
from quorate.gateway.server.member_views import url_of
from quorate.gateway.server.outages import send_away_when_out
from quorate.gateway.server.service import BackupAge, Peer, Service
from quorate.gateway.server.streams import EVENT_STREAM
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.gateway.submitting.http_submissions import ROUTE as GROUPED_ROUTE
from quorate.gateway.submitting.http_submissions import HttpSubmissions
from quorate.gateway.websocket import connect
from quorate.gateway.websocket_calls import STOPPING
from quorate.protocol.wire.encoding import Format
from quorate.protocol.wire.headers import CLUSTER_ID

_log = logging.getLogger(__name__)


@dataclass(slots=True, kw_only=True)
class _State:
    """The application's own state; `service` is None until there is a replica."""

    defaults: SubmitDefaults
    lease_seconds: float
    authenticator: Authenticator
    measures: Measures = field(default_factory=Measures)
    service: Service | None = None
    submissions: HttpSubmissions | None = None
    running: tuple[asyncio.Task[None], ...] = ()  # The background tasks.

    def note_problem(self, problem: Problem) -> None:
        self.measures.problem(problem.code)
        if self.service is not None:
            self.service.explain(problem)


_STATE = web.AppKey("state", _State)


def create_app(
    *,
    defaults: SubmitDefaults,
    lease_seconds: float = 15.0,
    allowed_hosts: Collection[str] = (),
    reports: Path | None = None,
    authenticator: Authenticator | None = None,
) -> web.Application:
    """Create the gateway without a replica.

    Until `open_app` is called, only `/`, `/livez`, `/docs` and `/openapi.json` work; other routes
    answer 503. *lease_seconds* is the lease length that workers get with their registration. It
    must equal the replica's setting. *allowed_hosts* are additional names to accept in the `Host`
    header, such as the public name of a reverse proxy. *reports* is the directory with the
    fault-injection reports that the dashboard lists. *authenticator* checks access tokens.
    """
    middlewares = [_measure_duration, handle_errors]
    app = web.Application(middlewares=middlewares, client_max_size=BODY_BYTES_MAX)
    state = app[_STATE] = _State(
        defaults=defaults,
        lease_seconds=lease_seconds,
        authenticator=authenticator or Authenticator(),
    )
    app[EDGE] = Edge(
        end_connections=_end_connections,
        note_problem=state.note_problem,
        allowed_hosts=allowed_hosts if state.authenticator.is_open else None,
    )
    for route in ROUTES:
        path = _path_pattern(route.path)
        handler = _route_handler(route)
        if route.events is not None:
            handler = _negotiating_handler(handler, _stream_handler(route.events, route.roles))
        app.router.add_route(route.method, path, handler)
        if route.method == "GET":
            app.router.add_route("HEAD", path, handler)
    for stream in STREAMS:
        app.router.add_get(stream.path, _stream_handler(stream.handler, stream.roles))
    app.router.add_get("/connect", _stream_handler(connect, ALL), allow_head=False)
    app.router.add_get("/openapi.json", docs.description)
    app.router.add_get("/docs", docs.html)
    add_reports(app, reports, state.authenticator)
    add_dashboard(app, lambda: _node_urls(state.service))
    app.on_response_prepare.append(_add_cluster_id)
    app.on_cleanup.append(_close)
    return app


def open_app(
    app: web.Application,
    replica: Replica,
    *,
    backups: BackupAge | None = None,
    tls: ServerTls | None = None,
    shared: SharedSettings = DEFAULT_SHARED,
) -> Service:
    """Serve *replica*.

    Start the replica before this call, and stop it after the application has ended. *backups*
    provides the age of the node's latest periodic backup for the metrics, and *tls* the dates of
    the certificates for HTTPS.
    """
    state = app[_STATE]
    assert state.service is None, "open_app was called twice"
    service = Service(
        replica=replica,
        defaults=state.defaults,
        lease_seconds=state.lease_seconds,
        authenticator=state.authenticator,
        measures=state.measures,
        backups=backups,
        tls=tls,
        shared=shared,
    )
    state.service = service
    state.submissions = HttpSubmissions(service)
    state.running = (
        asyncio.create_task(service.notifier.run(replica)),
        asyncio.create_task(service.readiness.run()),
        asyncio.create_task(state.measures.measure_lag()),
        asyncio.create_task(service.authenticator.watch()),
        asyncio.create_task(service.recorder.run(service.member_views)),
        asyncio.create_task(send_away_when_out(service)),
        asyncio.create_task(observe_progress(service)),
    )
    for task in state.running:
        task.add_done_callback(_log_failure)
    return service


def _log_failure(task: asyncio.Task[None]) -> None:
    """Log a failed background task at once, since it is awaited only when the node stops."""
    if not task.cancelled() and (error := task.exception()):
        _log.error("a background task of the gateway has failed", exc_info=error)


def _node_urls(service: Service | None) -> Iterable[str]:
    """The known URLs of all nodes."""
    members = service.replica.status().members if service else ()
    return filter(None, (url_of(member, members) for member in members))


@cache  # It compares all paths with each other, and tests create many applications.
def _path_pattern(path: str) -> str:
    """Return *path* with a pattern for its parameter that does not match fixed paths.

    Otherwise a 405 response for `/tasks/batch` would also list the methods of `/tasks/{id}` in its
    `Allow` header.
    """
    prefix, _, rest = path.partition("{")
    name, _, suffix = rest.partition("}")
    suffix = suffix.replace("}", ":[^/]+}")  # By default, a name could not contain braces.
    # The fixed words that other routes have in the parameter's place, such as `batch`.
    ends = dict.fromkeys(route.path.removeprefix(prefix) for route in ROUTES)
    words = "|".join(end for end in ends if re.fullmatch(r"[\w-]+", end))
    pattern = f":(?!(?:{words})$)[^{{}}/]+" if words else ""
    return f"{prefix}{{{name}{pattern}}}{suffix}" if name else path


def _route_handler(route: Route) -> HttpHandler:
    streaming = with_large_result if route is get_task else None

    async def handle(request: web.Request) -> web.StreamResponse:
        state = request.app[_STATE]
        service = state.service
        if service is None or service.is_stopping:
            return _respond_while_closed(request, service)
        permit = await service.authenticator.admit(request, route.roles)
        if permit is None:
            response = await exchange(request, route.handler, service, streaming)
        else:
            with acting_with(permit):
                response = await exchange(request, route.handler, service, streaming)
        if route is GROUPED_ROUTE and state.submissions is not None:
            state.submissions.invite(request, permit)  # Later ones may bypass this handler.
        return response

    return handle


def _stream_handler(handler: StreamHandler, roles: Roles) -> HttpHandler:
    async def handle(request: web.Request) -> web.StreamResponse:
        service = request.app[_STATE].service
        if service is None or service.is_stopping:
            return _respond_while_closed(request, service)
        with acting_with(await service.authenticator.admit(request, roles)):
            return await handler(request, service)

    return handle


def _negotiating_handler(respond_once: HttpHandler, stream_events: HttpHandler) -> HttpHandler:
    """A handler that chooses between the two by the `Accept` header."""

    async def handle(request: web.Request) -> web.StreamResponse:
        header = accept_header(request)
        other_weight = max(weight(header, media) for media in Format)
        prefers_events = weight(header, EVENT_STREAM) > other_weight
        return await (stream_events if prefers_events else respond_once)(request)

    return handle


@web.middleware
async def _measure_duration(request: web.Request, handler: HttpHandler) -> web.StreamResponse:
    """Record how long each response took. Streams do not count: they last until a client leaves."""
    loop = asyncio.get_running_loop()
    started = loop.time()
    response = await handler(request)
    resource = request.match_info.route.resource
    route = NO_ROUTE if resource is None else resource.canonical
    is_websocket = response.status == 101
    if not is_websocket and response.content_type != EVENT_STREAM:
        seconds = loop.time() - started
        request.app[_STATE].measures.request(request.method, route, response.status, seconds)
    return response


async def _add_cluster_id(request: web.Request, response: web.StreamResponse) -> None:
    """Add the cluster's id to the responses to GETs and heartbeats.

    Clients check the id before they write. The only write that may come first is a heartbeat.
    """
    service = request.app[_STATE].service
    is_contact = request.method == "GET" or request.path.endswith("/heartbeat")
    if is_contact and service is not None and (cluster_id := service.replica.cluster_id):
        response.headers[CLUSTER_ID] = cluster_id


def _respond_while_closed(request: web.Request, service: Service | None) -> web.Response:
    """Answer `/livez`, which needs no replica, and refuse everything else."""
    if request.path == "/livez":
        return web.json_response({"status": "alive"})
    if service is None:
        raise Problem(
            "starting", "the node is still loading its state: retry later, or use another node"
        )
    raise Problem("stopping", STOPPING)


async def _end_connections(app: web.Application) -> None:
    """End long polls, streams and WebSocket connections, because the node is stopping."""
    service = app[_STATE].service
    if service is None:
        return
    service.is_stopping = True
    service.notifier.close()
    service.readers.close()
    service.replica.topics.buffer.wake_all()
    notified: set[Peer] = set()
    while new_peers := service.peers - notified:  # More peers may connect while others close.
        notified |= new_peers
        closing = [peer.leave() for peer in new_peers]
        for closed in await asyncio.gather(*closing, return_exceptions=True):
            if isinstance(closed, Exception):
                _log.error("closing a connection failed", exc_info=closed)
    if (submissions := app[_STATE].submissions) is not None:
        await submissions.wait_idle()


async def _close(app: web.Application) -> None:
    """Wait until leases of disconnected callers are released, then end the background tasks."""
    state = app[_STATE]
    if state.service is None:
        return
    await state.service.lone_calls.abandon()
    await state.service.polls.close()
    await state.service.sessions.close()
    for task in state.running:
        task.cancel()
        try:
            await task
        except asyncio.CancelledError:
            if not task.cancelled():
                raise
    await state.service.member_views.close()
