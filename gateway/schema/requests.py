"""Turn request bodies into commands. Invalid bodies are refused, so they never get into the log."""

from __future__ import annotations

from typing import NamedTuple, TypeVar

from quorate.cluster.state_machine.operations.commands import RetryDead
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Register, SetTypeOptions
from quorate.cluster.state_machine.scheduling.workers import (
    BLOCKED_SLOTS_FROM,
    CODE_VERSIONS_FROM,
)
from quorate.cluster.state_machine.tasks.commands import Complete, Fail, Release, Report
from quorate.cluster.state_machine.tasks.exceptions import KEPT_FROM as EXCEPTIONS_KEPT_FROM
from quorate.cluster.state_machine.tasks.outcomes import UNSTARTED_RETRIED_FROM
from quorate.cluster.state_machine.tasks.suspects import HALVING_FROM
from quorate.gateway.resources.submissions import bounded, type_options_of
from quorate.gateway.resources.submit_defaults import SubmitDefaults
from quorate.gateway.schema import request_bodies, worker_bodies
from quorate.gateway.schema.fields import Members
from quorate.gateway.wire.encoding import Format, encode
from quorate.gateway.wire.ids import new_id

T = TypeVar("T")

# The maximum time that a request may wait. Higher values are capped, not refused.
WAIT_SECONDS_MAX = 60.0


class Registration(NamedTuple):
    """A worker's session, and the options of its task types if it gives any."""

    session: Register
    options: SetTypeOptions | None


class Wanted(NamedTuple):
    """A worker's long poll: how many tasks to lease, how long to wait, and the request's id."""

    slots: int
    wait_seconds: float
    request_id: str | None
    lease_tokens: tuple[int, ...] | None = None  # Leases that the worker holds, if it lists them.


class Offering(NamedTuple):
    """A worker's request for tasks over `/connect`, with its slot count and current leases."""

    epoch: int
    slots: int
    # None means that the worker holds every lease that was sent on this connection.
    lease_tokens: tuple[int, ...] | None
    ahead: tuple[tuple[str, int], ...] = ()  # As in `Offer`.


def register(body: object, standard: SubmitDefaults, *, node: str, rules: int = 0) -> Registration:
    """The session and type options that a worker registers."""
    members = worker_bodies.REGISTRATION.read(body)
    members.close()
    worker_id = members.get(worker_bodies.WORKER_ID, "") or new_id()
    types = _distinct(members[worker_bodies.TYPES])
    is_version_known = rules >= CODE_VERSIONS_FROM
    session = Register(
        worker_id=worker_id,
        name=members.get(worker_bodies.NAME, worker_id),
        queues=_distinct(members[worker_bodies.QUEUES]),
        types=types,
        tags=tuple(sorted(set(members[worker_bodies.TAGS]))),
        slots=members[worker_bodies.SLOTS],
        node=node,
        code_version=members.get(worker_bodies.CODE_VERSION, None) if is_version_known else None,
        has_child_processes=members[worker_bodies.CHILD_PROCESSES] and rules >= HALVING_FROM,
    )
    named = members.get(worker_bodies.OPTIONS, None)
    if named is None:
        return Registration(session, None)
    options = tuple(type_options_of(type_, each, standard, rules) for type_, each in named.items())
    return Registration(session, SetTypeOptions(types, options))


def wanted(body: object) -> Wanted:
    """The parameters of a worker's long poll; `wait` above a minute is capped."""
    members = worker_bodies.WISH.read(body)
    members.close()
    return Wanted(
        members[worker_bodies.WANTED_MAX],
        min(members[worker_bodies.WAIT] / 1000, WAIT_SECONDS_MAX),
        members.get(worker_bodies.REQUEST_ID, None),
        _held(members),
    )


def offering(body: object) -> Offering:
    """Parse the message in which a worker offers its slots over `/connect`."""
    members = worker_bodies.OFFER.read(body)
    members.close()
    ahead = tuple((members.get(worker_bodies.AHEAD, None) or {}).items())
    return Offering(
        members[worker_bodies.EPOCH], members[worker_bodies.OFFERED_SLOTS], _held(members), ahead
    )


def heartbeat(body: object, *, worker_id: str, node: str, rules: int = 0) -> Heartbeat:
    """A heartbeat, with the leases that the worker still holds."""
    members = worker_bodies.HEARTBEAT.read(body)
    members.close()
    tokens = _distinct(members[worker_bodies.LEASE_TOKENS])
    blocked_slots = members[worker_bodies.BLOCKED_SLOTS] if rules >= BLOCKED_SLOTS_FROM else 0
    return Heartbeat(worker_id, tokens, node, blocked_slots=blocked_slots)


def complete(body: object, *, task_id: str, written_in: Format) -> Complete:
    """Parse a request to complete a task. The result defaults to null."""
    members = worker_bodies.COMPLETION.read(body)
    members.close()
    written = bounded(encode(members.get(worker_bodies.RESULT, None), written_in), "result")
    return Complete(task_id, members[worker_bodies.LEASE_TOKEN], written, str(written_in))


def fail(body: object, *, task_id: str, rules: int = 0) -> Fail:
    """Parse a worker's report of a failed attempt, including whether the task may be retried."""
    members = worker_bodies.FAILURE.read(body)
    members.close()
    error = members[worker_bodies.ERROR]
    bounded(error.encode(), "error")
    started = members[worker_bodies.STARTED] or rules < UNSTARTED_RETRIED_FROM
    token, retry = members[worker_bodies.LEASE_TOKEN], members[worker_bodies.RETRY]
    exception = _exception(members) if rules >= EXCEPTIONS_KEPT_FROM else None
    return Fail(task_id, token, error, retry, started=started, exception=exception)


def _exception(members: Members) -> bytes | None:
    """The description of the exception that ended the attempt, if there is one."""
    if not members.has(worker_bodies.EXCEPTION):
        return None
    described = encode(members[worker_bodies.EXCEPTION].values, Format.MSGPACK)
    return bounded(described, "exception", bytes_max=worker_bodies.EXCEPTION_BYTES_MAX)


def release(body: object, *, task_id: str) -> Release:
    """The command that returns an unfinished task to its queue."""
    members = worker_bodies.HAND_BACK.read(body)
    members.close()
    return Release(task_id, members[worker_bodies.LEASE_TOKEN])


def report(body: object, *, task_id: str, written_in: Format) -> Report:
    """Parse a worker's progress report. The progress may be any value."""
    members = worker_bodies.REPORT.read(body)
    members.close()
    written = bounded(encode(members[worker_bodies.PROGRESS], written_in), "progress")
    return Report(task_id, members[worker_bodies.LEASE_TOKEN], written, str(written_in))


def retry_dead(body: object, *, operation_id: str) -> RetryDead:
    """Parse a request to retry dead letters. Without a filter, it selects all of them."""
    members = request_bodies.DEAD_FILTER.read(body)
    members.close()
    queue, type_ = (
        members.get(field, None) for field in (request_bodies.DEAD_QUEUE, request_bodies.DEAD_TYPE)
    )
    return RetryDead(operation_id, queue=queue, type=type_)


def nothing(body: object) -> None:
    """Check that the body is an empty object."""
    request_bodies.NOTHING.read(body).close()


def _held(members: Members) -> tuple[int, ...] | None:
    tokens = members.get(worker_bodies.HELD, None)
    return None if tokens is None else _distinct(tokens)


def _distinct(items: tuple[T, ...]) -> tuple[T, ...]:
    return tuple(dict.fromkeys(items))
