"""`GET /cluster/backup`: a consistent copy of the whole state, as one file.

Any node can answer. The copy contains everything that was acknowledged before the request. The
response has no `Content-Length`, so that proxies stream it instead of buffering it. The backup's
own last frame marks its end.
"""

from __future__ import annotations

import logging

from aiohttp import web

from quorate.base.errors import StorageError
from quorate.gateway.access.permits import while_allowed
from quorate.gateway.access.roles import ADMIN
from quorate.gateway.routing.resource import ALL_QUEUES, stream
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server import streams
from quorate.gateway.server.service import Service

MEDIA = "application/octet-stream"
# A client reads nothing while it uploads a part of the backup to S3, with all its retries.
STALLED_SECONDS = 300.0
_HEADERS = {
    "Content-Type": MEDIA,
    "Content-Disposition": 'attachment; filename="quorate.backup"',
    "Cache-Control": "no-store",
}
_log = logging.getLogger(__name__)


@stream(
    "/cluster/backup",
    MEDIA,
    roles=ADMIN,
    scope=ALL_QUEUES,
    is_audited=True,
    problems=[
        "backup_failed",
        "no_quorum",
        "not_caught_up",
        "out_of_service",
        "overloaded",
        "outcome_unknown",
    ],
)
async def download_backup(request: web.Request, service: Service) -> web.StreamResponse:
    """Download a consistent copy of all data.

    If sending fails halfway, or the token is revoked, abort the connection, so that the client
    cannot mistake a partial backup for a complete one.
    """
    response = web.StreamResponse(headers=_HEADERS)
    if request.method == "HEAD":
        await response.prepare(request)
        return response
    with service.authenticator.downloading(request):
        await service.announce()
        await _send(request, response, service)
    return response


async def _send(request: web.Request, response: web.StreamResponse, service: Service) -> None:
    try:
        async with while_allowed(), service.replica.copy() as copy:
            await response.prepare(request)
            async for part in copy.parts():
                if service.is_stopping:
                    raise ConnectionResetError("the node is stopping")
                async with streams.unless_stalled(request, STALLED_SECONDS):
                    await response.write(part)
            await response.write_eof()
    except StorageError as error:
        if not response.prepared:
            raise Problem("backup_failed", str(error)) from None
        _log.warning("a backup was not completed: %s", error)
        _disconnect(request)
    except Problem:
        if not response.prepared:
            raise
        _disconnect(request)
    except ConnectionError:
        _disconnect(request)


def _disconnect(request: web.Request) -> None:
    if request.transport is not None:
        request.transport.abort()
