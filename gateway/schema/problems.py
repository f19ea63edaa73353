"""Problems: how refusals and failures are reported to clients (RFC 9457).

`PROBLEM_TYPES` has the status and title of each problem code; nothing else in the gateway sets
the status of an error. The field `error` repeats `detail`, for clients that read only `error`.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from aiohttp import web

from quorate.base.errors import (
    BodyUnavailable,
    ChangeRefused,
    CommandTooLarge,
    EntriesGone,
    MemberUnknown,
    NotCaughtUp,
    NotCommitted,
    OutcomeUnknown,
    OutOfService,
    Overloaded,
    QuorateError,
)
from quorate.base.values.frozen_texts import FieldDetail
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.protocol.validation.fields import ERRORS_MAX, FieldValues, Shape
from quorate.protocol.wire.frames import PATH, PROTOCOLS

CONTENT_TYPE = "application/problem+json"
RETRY_LATER = {"Retry-After": "1"}  # One second is roughly how long an election takes.
_RETRY_AFTER_MAINTENANCE = {"Retry-After": "10"}  # A person has to end it.

UPGRADE = {"Upgrade": "websocket", "Connection": "Upgrade"}  # RFC 9110, §15.5.22.


class ProblemType(NamedTuple):
    """The status and title of all problems with one code."""

    status: int
    title: str


PROBLEM_TYPES: Mapping[str, ProblemType] = {
    "undecodable": ProblemType(400, "The body cannot be decoded"),
    "bad_request": ProblemType(400, "Malformed HTTP request"),
    "unauthorized": ProblemType(401, "A valid token is needed"),
    "forbidden": ProblemType(403, "The token does not allow this"),
    "forbidden_host": ProblemType(403, "The Host header is not allowed"),
    "forbidden_origin": ProblemType(403, "Requests from other sites' web pages are not allowed"),
    "not_found": ProblemType(404, "Path or call not found"),
    "task_unknown": ProblemType(404, "Task not found"),
    "result_unknown": ProblemType(404, "The task or step has no result"),
    "worker_unknown": ProblemType(404, "Worker not found"),
    "member_unknown": ProblemType(404, "Cluster member not found"),
    "operation_unknown": ProblemType(404, "Operation not found"),
    "schedule_unknown": ProblemType(404, "Schedule not found"),
    "limit_unknown": ProblemType(404, "Limit not found"),
    "key_unknown": ProblemType(404, "Key not found"),
    "method_not_allowed": ProblemType(405, "Method not allowed"),
    "not_acceptable": ProblemType(406, "No supported format matches the Accept header"),
    "request_timeout": ProblemType(408, "The request body did not arrive in time"),
    "lease_lost": ProblemType(409, "The lease is no longer valid"),
    "id_conflict": ProblemType(409, "The id is already in use"),
    "not_cancellable": ProblemType(409, "The task has already ended"),
    "task_ended": ProblemType(409, "The task has ended"),
    "limit_in_use": ProblemType(409, "Unfinished tasks name the limit"),
    "signal_discarded": ProblemType(409, "A resume has discarded the signal with this id"),
    "not_retryable": ProblemType(409, "The task cannot be resumed in this way"),
    "compensations_differ": ProblemType(409, "The workflows have not all compensated alike"),
    "not_removable": ProblemType(409, "The task cannot be deleted"),
    "limit_unused": ProblemType(409, "A task can pause only its own limits"),
    "idempotency_conflict": ProblemType(409, "The idempotency key was used with a different body"),
    "task_deleted": ProblemType(409, "The idempotency key belongs to a task that was deleted"),
    "operation_conflict": ProblemType(409, "The id is in use by another operation"),
    "owned_by_others": ProblemType(409, "Other modules have declared other settings"),
    "upload_unknown": ProblemType(409, "The upload has expired, has changed or was used"),
    "upload_conflict": ProblemType(409, "The chunk does not continue the upload"),
    "change_refused": ProblemType(409, "Cluster change rejected"),
    "upgrade_pending": ProblemType(409, "The cluster has not been upgraded yet"),
    "offer_superseded": ProblemType(409, "The worker has made a newer offer"),
    "worker_lost": ProblemType(410, "The worker's session has ended"),
    "events_gone": ProblemType(410, "The events after this position are not available"),
    "output_gone": ProblemType(410, "The values after this cursor are no longer kept"),
    "entries_gone": ProblemType(410, "The log entries are no longer kept"),
    "too_large": ProblemType(413, "Size limit exceeded"),
    "unsupported_media_type": ProblemType(415, "The format of the body is not supported"),
    "expectation_failed": ProblemType(417, "The Expect header is not supported"),
    "invalid": ProblemType(422, "Invalid fields in the request"),
    "not_encrypted": ProblemType(422, "A value must be encrypted"),
    "tenant_erasing": ProblemType(409, "The task's tenant is being erased"),
    # An outbox would give up a row after a 409, and a client would retry a 503.
    "type_refused": ProblemType(423, "An operator has refused tasks of this type"),
    "upgrade_required": ProblemType(426, "This path accepts only WebSocket connections"),
    "cluster_full": ProblemType(429, "The memory or disk quota is used up"),
    "idempotency_full": ProblemType(429, "Too many idempotency keys are remembered"),
    "operations_full": ProblemType(429, "Too many unfinished operations"),
    "queue_full": ProblemType(429, "The queue has reached its maximum length"),
    "queues_full": ProblemType(429, "Too many queues are paused or have settings"),
    "schedules_full": ProblemType(429, "Too many schedules"),
    "steps_full": ProblemType(429, "The task has too many steps to take a signal"),
    "limits_full": ProblemType(429, "Too many limits"),
    "types_full": ProblemType(429, "Too many task types are refused"),
    "overloaded": ProblemType(429, "The node is overloaded"),
    "backup_failed": ProblemType(500, "The node could not write the backup"),
    "internal": ProblemType(500, "Internal error"),
    "starting": ProblemType(503, "The node is starting; the request was not executed"),
    "stopping": ProblemType(503, "The node is stopping; the request was not executed"),
    "in_maintenance": ProblemType(503, "The cluster is in maintenance mode, and takes no new work"),
    "connections_full": ProblemType(503, "Too many clients; the request was not executed"),
    "no_quorum": ProblemType(503, "The cluster has no quorum; the request was not executed"),
    "not_caught_up": ProblemType(503, "This node has not applied the requested index yet"),
    "out_of_service": ProblemType(503, "This node has halted or diverged; use another node"),
    "issuer_unavailable": ProblemType(503, "The node cannot use the OpenID Connect provider"),
    "body_unavailable": ProblemType(503, "The data or result of a task cannot be read"),
    "outcome_unknown": ProblemType(
        504, "The request may have been executed; repeat it with the same id"
    ),
}
_BY_STATUS = {
    404: "not_found",
    405: "method_not_allowed",
    413: "too_large",
    417: "expectation_failed",
}
# These refusals say that a field is invalid. Their details begin with its name.
_OF_FIELDS = (
    Refusal.STEP_UNKNOWN,
    Refusal.DEPENDENCY_UNKNOWN,
    Refusal.CLOCK_AHEAD,
    Refusal.SETTINGS_INVALID,
)
_RETRIED_LATER = tuple(
    code for code, problem_type in PROBLEM_TYPES.items() if problem_type.status in (429, 503)
)


class FieldError(NamedTuple):
    """An error in one field: the field's path, and a message that names the limit."""

    field: str
    message: str


class Problem(Exception):
    """An error response. Handlers and everything that they call may raise it."""

    def __init__(
        self,
        code: str,
        detail: str,
        *,
        errors: Sequence[FieldError] = (),
        headers: Mapping[str, str] | None = None,
        extra_fields: Mapping[str, object] | None = None,  # Fields besides the standard ones.
    ) -> None:
        super().__init__(detail)
        self.code = code
        self.detail = detail
        self.errors = tuple(errors)
        self.headers = dict(headers or {})
        self.extra_fields = dict(extra_fields or {})
        if code == "in_maintenance":
            self.headers = {**_RETRY_AFTER_MAINTENANCE, **self.headers}
        elif code in _RETRIED_LATER:
            self.headers = {**RETRY_LATER, **self.headers}
        elif code == "upgrade_required":
            self.headers = {**UPGRADE, **self.headers}

    @property
    def status(self) -> int:
        """The HTTP status for this problem's error code."""
        return PROBLEM_TYPES[self.code].status

    def body(self) -> dict[str, object]:
        """The problem as an object; `error` repeats the detail for simple clients."""
        fields: dict[str, object] = {
            "type": f"/docs#{self.code}",
            "title": PROBLEM_TYPES[self.code].title,
            "status": self.status,
            "detail": self.detail,
            "code": self.code,
            "error": self.detail,
        }
        if self.errors:
            fields["errors"] = [error._asdict() for error in self.errors[:ERRORS_MAX]]
        return fields | self.extra_fields

    def response(self) -> web.Response:
        """The problem as an HTTP response; always JSON, as the RFC defines it."""
        body = json.dumps(self.body(), ensure_ascii=False).encode("utf-8", "replace")
        response = web.Response(
            status=self.status, body=body, content_type=CONTENT_TYPE, headers=self.headers
        )
        if self.headers.get("Connection") == "close":
            response.force_close()
        return response


def invalid(errors: Sequence[FieldError]) -> Problem:
    """Build an error response that lists each invalid field."""
    first = errors[0]
    more = f" (and {len(errors) - 1} more)" if len(errors) > 1 else ""
    where = f"{first.field}: " if first.field else ""  # Without a field, the whole body is invalid.
    return Problem("invalid", f"{where}{first.message}{more}", errors=errors)


def parse(shape: Shape, value: object) -> FieldValues:
    """Read a whole body or query.

    Raises:
        Problem: 422, with every error.
    """
    fields = shape.read(value)
    if fields.errors:
        raise_errors(fields)
    return fields


def raise_errors(fields: FieldValues) -> None:
    """Raise a 422 problem with the errors of a body or query, if it has any."""
    if fields.errors:
        raise invalid([FieldError(name, message) for name, message in fields.errors])


def of_refusal(refused: Refused, headers: Mapping[str, str]) -> Problem:
    """Convert a refusal from the state machine to a `Problem`, usually with the same code."""
    if refused.refusal in _OF_FIELDS:
        errors = [FieldError(*FieldDetail.from_text(refused.detail))]
        return Problem("invalid", refused.detail, errors=errors, headers=headers)
    # A test checks that `PROBLEM_TYPES` has an entry for every refusal of the state machine.
    return Problem(str(refused.refusal), refused.detail, headers=headers)


def of_error(error: QuorateError) -> Problem:
    """Convert a replica's error to a `Problem`.

    The problem's code tells the client whether the command may have been executed.
    """
    if isinstance(error, Overloaded):
        return Problem("overloaded", str(error))
    if isinstance(error, CommandTooLarge):
        return Problem("too_large", str(error))
    if isinstance(error, NotCommitted):
        return Problem("no_quorum", str(error))
    if isinstance(error, OutcomeUnknown):
        return Problem("outcome_unknown", str(error))
    if isinstance(error, NotCaughtUp):
        is_out = isinstance(error, OutOfService)
        return Problem("out_of_service" if is_out else "not_caught_up", str(error))
    if isinstance(error, BodyUnavailable):
        return Problem("body_unavailable", str(error))
    if isinstance(error, MemberUnknown):
        return Problem("member_unknown", str(error))
    if isinstance(error, ChangeRefused):
        return Problem("change_refused", str(error))
    if isinstance(error, EntriesGone):
        return Problem("entries_gone", str(error), extra_fields={"first": error.first})
    return _unexpected()


def of_failure(error: Exception, what: str, log: logging.Logger) -> Problem:
    """Convert *error* to a `Problem`.

    An unexpected error becomes a 500 response, and is logged as "*what* failed".
    """
    if isinstance(error, Problem):
        return error
    problem = of_error(error) if isinstance(error, QuorateError) else _unexpected()
    if problem.code == "internal":
        log.error("%s failed", what, exc_info=error)
    return problem


def of_http(error: web.HTTPException, request: web.BaseRequest) -> Problem:
    """An error response of aiohttp itself (unknown path or method), as a problem."""
    code = _BY_STATUS.get(error.status, "bad_request" if error.status < 500 else "internal")
    headers = {"Allow": error.headers["Allow"]} if "Allow" in error.headers else {}
    detail = f"{request.method} {request.path[:200]}: {error.reason}"
    return Problem(code, detail, headers=headers)


def upgrade_pending(what: str) -> Problem:
    """Build the error response for a feature that requires a cluster upgrade.

    Nodes that run an earlier version could not read the feature's log entries.
    """
    steps = "first install this version on all nodes, then run `quorate cluster upgrade`"
    return Problem("upgrade_pending", f"{what} cannot be used yet: {steps}")


def unsupported_protocol() -> Problem:
    """Build the error response for a request to `/connect` without a subprotocol that we have."""
    return Problem(
        "upgrade_required",
        f"{PATH} accepts only WebSocket connections with the subprotocol {' or '.join(PROTOCOLS)}:"
        " if your client or worker is from an older release of Quorate, upgrade it",
    )


def too_large(limit: int) -> Problem:
    """Build the error response for a request body larger than *limit* bytes."""
    return Problem("too_large", f"the body exceeds the limit of {limit:,} bytes")


def _unexpected() -> Problem:
    return Problem("internal", "unexpected error; see the node's log for details")
