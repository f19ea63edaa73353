"""Commits independent submissions as one command, such as the calls of one WebSocket message.

They then share an asyncio task, a check of the token, a proposal and a step of the state machine.
Each is still accepted or refused separately, and gets the reply that `routes.submit` would give.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from quorate.base.values.new_task import NewTask
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.tasks.commands import SubmitEach, SubmittedTask
from quorate.gateway.access.permits import current_caller
from quorate.gateway.access.roles import Roles
from quorate.gateway.routing.calls import Handler, headers_of
from quorate.gateway.schema import problems
from quorate.gateway.schema.outcomes import INDEX, write_headers
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server.service import Service
from quorate.gateway.submitting import submissions
from quorate.gateway.submitting.routes import with_receipt
from quorate.protocol.wire import trace_context
from quorate.protocol.wire.encoding import Format, pack
from quorate.protocol.wire.frames import HEADERS, CallFrame, packed_reply
from quorate.protocol.wire.preferences import MINIMAL
from quorate.tracing.active import active

if TYPE_CHECKING:
    from quorate.tracing.spans import Commit

# The outcome of one call: its encoded reply, an error, or a handler that finishes the call outside
# the group. None means that the call must be run again on its own.
Outcome = bytes | Problem | Handler | None

_MSGPACK = Format.MSGPACK

_log = logging.getLogger(__name__)


class Grouped(Struct):
    """One submission of a group."""

    body: object
    headers: Mapping[str, str]
    body_format: Format
    # If it stays None, the submission has had no effect, and must be run on its own.
    result: SubmittedTask | Problem | None = None
    task: NewTask | None = None  # What the body describes, if it is valid.


def fits(call: CallFrame) -> bool:
    """Whether this `submit` call has no options but `prefer: return=minimal` and its trace."""
    return call.extras.get("prefer") == MINIMAL and HEADERS.issuperset(call.extras)


async def submit(service: Service, calls: Sequence[CallFrame], roles: Roles) -> list[Outcome]:
    """Submit the tasks of *calls*, and return the outcome of each."""
    group = [Grouped(call.fields, _headers_of(call.extras), _MSGPACK) for call in calls]
    index = int((await commit(service, group, roles)).get(INDEX, 0))
    outcomes: list[Outcome] = []
    for call, item in zip(calls, group, strict=True):
        if isinstance(result := item.result, SubmittedTask):
            status = 200 if result.is_duplicate else 201
            outcomes.append(packed_reply(call.number, status, pack(with_receipt(result)), index))
        else:
            outcomes.append(result)
    return outcomes


async def commit(service: Service, group: Sequence[Grouped], roles: Roles) -> dict[str, str]:
    """Set the results of one caller's submissions. Returns the headers of the write, if any."""
    headers: dict[str, str] = {}
    recorded: list[tuple[Grouped, Commit]] = []
    try:
        if (caller := current_caller()) is not None:
            caller.check_roles(roles)
        if not service.knows_rules or service.first_writes.waiting:
            await service.wait_for_rules()
        headers = await _propose(service, *_read(service, group, recorded))
    except Problem:
        # The refusal may concern only one task, such as one for a forbidden queue. The results
        # stay None, so each submission is run again on its own.
        pass
    except Exception as error:  # noqa: BLE001 - The caller needs a reply to every call.
        failure = problems.of_failure(error, "call 'submit'", _log).with_traceback(None)
        for item in group:
            item.result = item.result or failure
    for item, span in recorded:
        if isinstance(item.result, SubmittedTask):
            span.describe(with_receipt(item.result), headers[INDEX])
            span.end(None)
        elif item.result is not None:
            span.end(item.result)
    return headers


def _headers_of(extras: Mapping[str, Any]) -> Mapping[str, str]:
    """A faster `headers_of` for a grouped call, which usually has nothing to drop or shorten."""
    has_lists = "tracestate" in extras or "baggage" in extras
    is_usual = not has_lists and type(extras.get("traceparent", "")) is str
    return extras if is_usual else headers_of(extras)


def _read(
    service: Service, group: Sequence[Grouped], recorded: list[tuple[Grouped, Commit]]
) -> tuple[list[Grouped], list[NewTask]]:
    """Return the valid submissions and their tasks. Their spans are added to *recorded*."""
    defaults, spans, caller = service.defaults, active(), current_caller()
    by = None if caller is None else caller.name
    valid, tasks = [], []
    for item in group:
        headers = item.headers
        trace = trace_context.read(headers) if "traceparent" in headers else None
        if spans is not None:
            trace, span = spans.begin_commit(trace, service.node_id)
            if span is not None:
                recorded.append((item, span))
        try:
            new = item.task = submissions.new_task(
                item.body, headers, defaults, item.body_format, trace=trace, by=by
            )
        except Problem as problem:
            item.result = problem.with_traceback(None)
            continue
        valid.append(item)
        tasks.append(new)
    return valid, tasks


async def _propose(service: Service, valid: list[Grouped], tasks: list[NewTask]) -> dict[str, str]:
    """Commit *tasks*, set the results of the *valid* submissions, and return the headers."""
    if not tasks:
        return {}
    committed = await service.propose(SubmitEach(tuple(tasks)))
    headers = write_headers(committed)
    for item, reply in zip(valid, committed.reply, strict=True):
        if not isinstance(reply, Refused):
            item.result = reply
        # An id conflict gets no result: `routes.submit` checks whether only the encoding differs.
        elif reply.refusal is not Refusal.ID_CONFLICT:
            item.result = problems.of_refusal(reply, headers)
    return headers
