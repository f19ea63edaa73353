"""A fast path that commits the `POST /tasks` requests of many connections together.

The requests come from `server/repeated_requests.py`: each is like an earlier request on its
connection, which has passed all guards.
Responses and metrics are those of `routes.submit`, which gets the requests that need more work.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Mapping
from functools import partial

from aiohttp import web
from msgspec import Struct

from quorate.base.values.new_task import NewTask
from quorate.cluster.state_machine.tasks.commands import SubmittedTask
from quorate.gateway import time_slices
from quorate.gateway.access.permits import Permit, set_permit
from quorate.gateway.responses.tasks import serialize_task
from quorate.gateway.routing import negotiation
from quorate.gateway.schema import problems
from quorate.gateway.schema.outcomes import INDEX
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server.gathering import Gathering, Group
from quorate.gateway.server.repeated_requests import (
    Response,
    ShortcutConnection,
    header_lines,
    respond,
)
from quorate.gateway.server.service import Service
from quorate.gateway.submitting import routes, submit_groups
from quorate.gateway.submitting.new_task_responses import NewTaskResponses
from quorate.gateway.submitting.submit_groups import Grouped
from quorate.protocol.wire.encoding import Format, Undecodable, decode, serialize
from quorate.protocol.wire.headers import listed
from quorate.protocol.wire.preferences import MINIMAL

ROUTE = routes.submit

_log = logging.getLogger(__name__)


class _Sender(Struct):
    """A connection, and what its requests have in common."""

    connection: ShortcutConnection
    permit: Permit | None
    token: str | None
    body_format: Format
    accepted: Format  # The format of the responses.
    is_minimal: bool
    last_lines: str  # The last headers of a response with a task.


_Request = tuple[_Sender, Mapping[str, str], bytes]  # With its headers and its body.
_Group = Group[_Request]


class HttpSubmissions:
    """Gathers a node's repeated submissions into groups, commits them, and responds."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._gathering: Gathering[_Request] = Gathering()

    def invite(self, request: web.Request, permit: Permit | None) -> None:
        """Take the later submissions of the connection on which *request* has succeeded."""
        connection, preferences = request.protocol, listed(request.headers, "prefer")
        if preferences not in ("", MINIMAL) or not isinstance(connection, ShortcutConnection):
            return
        body_format = negotiation.BODY_FORMATS[negotiation.media_of(request, takes_lines=False)]
        accepted = negotiation.accepted_format(negotiation.accept_header(request))
        applied = {"Preference-Applied": MINIMAL} if preferences else {}
        lines = header_lines({**applied, "Content-Type": accepted})
        token = None if permit is None else request.headers["Authorization"]
        is_minimal = bool(preferences)
        sender = _Sender(connection, permit, token, body_format, accepted, is_minimal, lines)
        connection.open_shortcut(request, partial(self._take, sender))

    async def wait_idle(self) -> None:
        """Wait until all requests are answered. A stopping node takes no new ones."""
        await self._gathering.wait_idle()

    def _take(self, sender: _Sender, headers: Mapping[str, str], body: bytes) -> None:
        if self._service.is_stopping:
            sender.connection.decline()
        else:
            self._gathering.add((sender, headers, body), sender.token, len(body), self._run)

    async def _run(self, group: _Group) -> None:
        running = self._gathering.running
        if len(running) > 1:  # One group alone is too small to hold up the loop.
            await time_slices.next_step()
        self._gathering.close(group)
        first_sender, _, _ = group.requests[0]  # All requests of a group have the same token.
        if first_sender.permit is not None:
            set_permit(first_sender.permit)
        senders, submissions = _decode_bodies(group)
        headers = await submit_groups.commit(self._service, submissions, ROUTE.roles)
        if len(running) > 1:
            await time_slices.next_step()
        await self._respond_all(group, zip(senders, submissions, strict=True), headers)

    async def _respond_all(
        self, group: _Group, results: Iterable[tuple[_Sender, Grouped]], headers: Mapping[str, str]
    ) -> None:
        index = int(headers.get(INDEX, 0))
        added = NewTaskResponses(self._service.replica.machine)
        response_to = partial(self._response, index, header_lines(headers), added)
        responses, duplicates = [], []
        for sender, submission in results:
            if submission.result is None:
                sender.connection.decline()
            elif isinstance(submission.result, Problem):
                responses.append(self._refusal(sender, submission.result))
            elif submission.result.is_duplicate:  # Its task may have to be read from the disk.
                duplicates.append(response_to(sender, submission.result, None))
            else:
                responses.append(await response_to(sender, submission.result, submission.task))
        # A system call after each response would empty the processor's caches each time.
        self._send(group, responses)
        if duplicates:
            self._send(group, await asyncio.gather(*duplicates))

    async def _response(
        self,
        index: int,
        lines: str,
        added: NewTaskResponses,
        sender: _Sender,
        submitted: SubmittedTask,
        new: NewTask | None,
    ) -> Response:
        try:
            task = None if sender.is_minimal or new is None else added.serialize(new)
            if task is None and not sender.is_minimal:
                view = await self._service.task_after(index, submitted.task_id)
                task = serialize_task(view) if view else None
            body = await serialize(routes.with_receipt(submitted, task), sender.accepted)
        except Exception as error:  # noqa: BLE001 - The client needs a response to every request.
            return self._refusal(sender, problems.of_failure(error, "POST /tasks", _log))
        lines = f"{lines}Location: /tasks/{submitted.task_id}\r\n{sender.last_lines}"
        return sender.connection, 200 if submitted.is_duplicate else 201, lines, body

    def _refusal(self, sender: _Sender, problem: Problem) -> Response:
        self._service.measures.problem(problem.code)
        response = problem.response()
        assert isinstance(response.body, bytes), "a problem has a body"
        return sender.connection, problem.status, header_lines(response.headers), response.body

    def _send(self, group: _Group, responses: list[Response]) -> None:
        service = self._service
        respond(responses, is_last=service.is_stopping)
        seconds = service.now() - group.started
        for _, status, _, _ in responses:
            service.measures.request(ROUTE.method, ROUTE.path, status, seconds)


def _decode_bodies(group: _Group) -> tuple[list[_Sender], list[Grouped]]:
    """Decode the bodies. Requests with an invalid token or body are left to the usual handler."""
    senders, submissions = [], []
    for sender, headers, content in group.requests:
        try:
            if sender.permit is not None:
                sender.permit.renew()
            body = decode(content, sender.body_format, stored="data")
        except (Problem, Undecodable):
            sender.connection.decline()
        else:
            senders.append(sender)
            submissions.append(Grouped(body, headers, sender.body_format))
    return senders, submissions
