"""`/workers`: their sessions, heartbeats, and requests for tasks."""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple, TypeVar

from prometheus_client.core import Metric

from quorate.cluster.constants import (
    DEFAULT_QUEUE,
    OVERRUN_SECONDS_MAX,
    PLACE_CHARACTERS_MAX,
    PLACES_MAX,
    WORKER_QUEUES_MAX,
    WORKER_TYPES_MAX,
)
from quorate.cluster.state_machine.model import SLOTS_MAX
from quorate.cluster.state_machine.problems.remaining import CountRemaining, Remaining
from quorate.cluster.state_machine.rule_versions import ALL_TYPES_PREFETCHED_FROM, DIAGNOSES_FROM
from quorate.cluster.state_machine.scheduling.commands import (
    Drain,
    Heartbeat,
    Leave,
    Register,
    SetTypeOptions,
)
from quorate.cluster.state_machine.scheduling.queries import GetWorker, ListWorkers, WorkerView
from quorate.cluster.state_machine.step_values import FIRST_REPLAY, NEWEST_REPLAY
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.gateway import time_slices
from quorate.gateway.access.roles import MONITOR, OPERATE, WORK
from quorate.gateway.access.scopes import unknown_worker
from quorate.gateway.delivery.lease_reads import with_arriving, with_overrun
from quorate.gateway.delivery.leases import serialize_lease
from quorate.gateway.delivery.long_poll import PollRequest
from quorate.gateway.delivery.registrations import Abilities, enable
from quorate.gateway.delivery.worker_push import Offering
from quorate.gateway.resources.attempts import check_token
from quorate.gateway.resources.search_steps import end_of_search, run_count
from quorate.gateway.resources.task_types import allowed_for_worker, not_in_effect
from quorate.gateway.routing.calls import Body, BodyParser, Call, FrameCall
from quorate.gateway.routing.resource import (
    CALL,
    EMPTY_BODY,
    LOCATION,
    OWN_QUEUES,
    Resource,
    fields_of,
    path_id,
)
from quorate.gateway.schema import metrics, problems, queries
from quorate.gateway.schema.outcomes import or_404, read_headers, succeeded, unknown, write_headers
from quorate.gateway.schema.queries import (
    IGNORED_QUERY,
    READING,
    WAIT_SECONDS_MAX,
    PageRequest,
    Reading,
)
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.registering import registering
from quorate.gateway.server.service import Service
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.gateway.submitting.submissions import type_options_of
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import number
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.validation.task_options import (
    BATCHING,
    OPTIONS_OF_TYPE,
    check_name,
    check_tags,
    check_type,
)
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.retry_safety import RetrySafety

T = TypeVar("T")

resource = Resource("/workers", key=path_id("worker_unknown"))

HEARTBEATS_PER_LEASE = 3  # Two heartbeats in a row may be lost before the lease expires.
# The highest sequence number (epoch) that a worker's offer of slots may have. The gateway doubles
# this number before passing it to the state machine.
EPOCH_MAX = (1 << 62) - 1
# Maximum number of tokens in a heartbeat, including the tokens of lost leases.
LEASES_NAMED_MAX = 10 * SLOTS_MAX
PAGING = queries.paging_by_number("w", limit=queries.LIST_LIMIT_MAX)
_SESSION_PROBLEMS = ("worker_unknown", "worker_lost")

_check_tokens = field_types.list_of(check_token, items_max=LEASES_NAMED_MAX)
_check_names = field_types.list_of(check_name, items_max=WORKER_QUEUES_MAX, items_min=1)
_check_options = field_types.object_of(
    check_type, field_types.or_null(OPTIONS_OF_TYPE.nested()), entries_max=WORKER_TYPES_MAX
)

WORKER_ID = Field(
    "id", field_types.uuid, "A UUID of your choice; with it, the request can be repeated safely."
)
QUEUES = Field("queues", _check_names, "Queues that the worker serves.", default=[DEFAULT_QUEUE])
TYPES = Field(
    "types",
    field_types.list_of(check_type, items_max=WORKER_TYPES_MAX),
    "Task types that the worker can run; all if omitted.",
    default=[],
)
TAGS = Field("tags", check_tags, "Tags that tasks can require.", default=[])
SLOTS = Field(
    "slots", field_types.integer(1, SLOTS_MAX), "How many tasks the worker runs at once.", default=1
)
NAME = Field("name", field_types.text(characters_max=128), "Display name; the id if omitted.")
CODE_VERSION = Field(
    "code_version",
    field_types.text(characters_max=128),
    "The version of your code that this worker runs, such as a commit. It is shown with the worker "
    "and with the tasks that it ran.",
)
CHILD_PROCESSES = Field(
    "child_processes",
    field_types.boolean,
    "Whether all handlers run in child processes. If so, a task is suspected of crashing this "
    "worker only when it has lost five workers in a row, instead of two.",
    default=False,
)
ROUND_ROBIN = Field(
    "round_robin",
    field_types.boolean,
    "Whether the worker's queues take turns, for all their workers, while it is active. Otherwise "
    "the oldest task goes first.",
    default=False,
)
STEPS = Field(
    "steps",
    field_types.boolean,
    "Whether the worker continues a task from its saved steps. Only such workers get tasks to "
    "which a worker has added steps.",
    default=False,
)
STEPS_AGAIN = Field(
    STEPS.name,
    STEPS.check,
    "Repeats `steps` of the registration. A session that lacks it gains it.",
    default=False,
)
REPLAY = Field(
    "replay",
    field_types.integer(FIRST_REPLAY, NEWEST_REPLAY),
    "The newest version by which the worker can replay steps. It gets no workflow that has begun "
    "with a newer one. Repeat it like `steps`.",
    default=FIRST_REPLAY,
)
LARGE = Field(
    "large",
    field_types.boolean,
    "Whether the worker fetches the data of a lease that has `data_bytes`. Only such workers get "
    "tasks with more than 1 MiB of data.",
    default=False,
)
LARGE_AGAIN = Field(LARGE.name, LARGE.check, "Repeats `large`, like `steps`.", default=False)
OPTIONS = Field(
    "options",
    _check_options,
    "Default options for task types. They apply when a submission omits an option. They replace "
    "the stored ones of each type that is named here, so `{}` for a type removes them. Other types "
    "keep theirs.",
)
REGISTRATION = Shape(
    "Registration",
    WORKER_ID,
    QUEUES,
    TYPES,
    TAGS,
    SLOTS,
    NAME,
    CODE_VERSION,
    OPTIONS,
    CHILD_PROCESSES,
    STEPS,
    LARGE,
    REPLAY,
    ROUND_ROBIN,
)

TASKS_MAX = Field("max", field_types.integer(1, SLOTS_MAX), "Maximum number of tasks.", default=1)
WAIT = Field("wait", field_types.wait_seconds, "Seconds to wait for a task; 60 at most.", default=0)
REQUEST_ID = Field(
    "request_id",
    field_types.text(characters_max=128),
    "A request repeated with the same id returns the same leases while they are valid.",
)
HELD = Field(
    "lease_tokens",
    _check_tokens,
    "Tokens of the leases that the worker holds. The node resends any lease not listed here.",
)
POLL = Shape("Wish", TASKS_MAX, WAIT, REQUEST_ID, HELD, STEPS_AGAIN, LARGE_AGAIN, REPLAY)

LEASE_TOKENS = Field(
    "lease_tokens",
    _check_tokens,
    "Tokens of the leases that the worker still holds, and of those that have timed out while "
    "their handlers still run. Such a run keeps its key and its limits.",
    default=[],
)
BLOCKED_SLOTS = Field(
    "blocked_slots",
    field_types.integer(0, SLOTS_MAX),
    "How many slots cannot take tasks, because their handlers keep running after they were "
    "cancelled or timed out.",
    default=0,
)
ARRIVING_AFTER = Field(
    "arriving_after",
    field_types.integer(0, 2**63 - 1),
    "While leases are still crossing a slow link: the token of the last one that has arrived on "
    "that connection, or 0. Newer leases then count as held.",
)
OVERRUN_SECONDS = Field(
    "overrun_seconds",
    field_types.integer(0, OVERRUN_SECONDS_MAX),
    "How long a listed lease may go on after its timeout. Meanwhile, the response has it in "
    "`overdue`: stop the handler, and then report its result or the timeout.",
    default=0,
)
_PLACE = field_types.text(characters_max=PLACE_CHARACTERS_MAX)
PLACES = Field(
    "places",
    field_types.object_of(_PLACE, _PLACE, entries_max=PLACES_MAX),
    "For task types with a blocked or long run: the line of code at which that run stands. The "
    "list of problems shows it.",
    default={},
)
HEARTBEAT = Shape("Heartbeat", LEASE_TOKENS, BLOCKED_SLOTS, ARRIVING_AFTER, OVERRUN_SECONDS, PLACES)

EPOCH = Field(
    "epoch",
    field_types.integer(1, EPOCH_MAX),
    "Sequence number of this offer. The worker must increase it with every offer.",
    is_required=True,
)
OFFERED_SLOTS = Field(
    "slots",
    field_types.integer(0, SLOTS_MAX),
    "How many tasks the worker can run at once, including those it has already leased.",
    is_required=True,
)
PREFETCH = Field(
    "ahead",
    field_types.object_of(
        check_type, field_types.integer(1, SLOTS_MAX), entries_max=WORKER_TYPES_MAX
    ),
    "For each task type, how many tasks the worker prefetches while its slots are busy.",
)
PREFETCH_TIMEOUTS = Field(
    "ahead_timeouts",
    field_types.boolean,
    "Whether `ahead` includes tasks whose `timeout` is at least two leases long. The worker must "
    "start or release each within a second, and leave it out of its heartbeats while it waits.",
    default=False,
)
BATCHES = Field(
    "batches",
    field_types.object_of(check_type, BATCHING.check, entries_max=WORKER_TYPES_MAX),
    "The task types that the worker runs in batches. A batch uses one slot.",
)
OFFER = Shape(
    "Offer",
    EPOCH,
    OFFERED_SLOTS,
    HELD,
    ARRIVING_AFTER,
    PREFETCH,
    PREFETCH_TIMEOUTS,
    BATCHES,
    STEPS_AGAIN,
    LARGE_AGAIN,
    REPLAY,
)


class Registration(NamedTuple):
    """A worker's session, and the options of its task types if it gives any."""

    session: Register
    options: SetTypeOptions | None


def registration_of(
    body: object, defaults: SubmitDefaults, *, node: str, rules: int
) -> Registration:
    """The session and type options that a worker registers."""
    fields = problems.parse(REGISTRATION, body)
    worker_id = fields.get(WORKER_ID, "") or new_id()
    types = _distinct(fields[TYPES])
    session = Register(
        worker_id=worker_id,
        name=fields.get(NAME, worker_id),
        queues=_distinct(fields[QUEUES]),
        types=types,
        tags=tuple(sorted(set(fields[TAGS]))),
        slots=fields[SLOTS],
        node=node,
        code_version=fields.get(CODE_VERSION, None),
        has_child_processes=fields[CHILD_PROCESSES],
        runs_steps=fields[STEPS],
        takes_large=fields[LARGE],
        replay=fields[REPLAY],
        is_round_robin=fields[ROUND_ROBIN],
    )
    command = type_options_of(fields.get(OPTIONS, {}), defaults, rules)
    return Registration(session, command if command.types else None)


def _registration_of(body: Body) -> Registration:
    service = body.call.service
    return registration_of(body.value, service.defaults, node=service.node_id, rules=service.rules)


def poll_of(body: object) -> PollRequest:
    """The parameters of a worker's long poll; `wait` above a minute is capped."""
    fields = problems.parse(POLL, body)
    wait_seconds = min(fields[WAIT] / 1000, WAIT_SECONDS_MAX)
    return PollRequest(
        fields[TASKS_MAX],
        wait_seconds,
        fields.get(REQUEST_ID, None),
        _held_tokens(fields),
        _abilities(fields),
    )


def _offering_of(body: Body) -> Offering:
    fields = problems.parse(OFFER, body.value)
    prefetch = tuple((fields.get(PREFETCH, None) or {}).items())
    batches = fields.get(BATCHES, None) or {}
    batching = tuple((type_, *options) for type_, options in batches.items())
    return Offering(
        epoch=fields[EPOCH],
        slots=fields[OFFERED_SLOTS],
        lease_tokens=_held_tokens(fields),
        ahead=prefetch,
        abilities=_abilities(fields),
        batching=batching,
        arriving_after=fields.get(ARRIVING_AFTER, None),
        ahead_timeouts=fields[PREFETCH_TIMEOUTS],
    )


def _abilities(fields: FieldValues) -> Abilities:
    return Abilities(fields[STEPS], fields[LARGE], fields[REPLAY])


def _held_tokens(fields: FieldValues) -> tuple[int, ...] | None:
    tokens = fields.get(HELD, None)
    return None if tokens is None else _distinct(tokens)


def _distinct(items: tuple[T, ...]) -> tuple[T, ...]:
    return tuple(dict.fromkeys(items))


@resource.get("", roles=MONITOR, scope=OWN_QUEUES, query=PAGING.query)
async def list_workers(call: Call, page: PageRequest[int]) -> Reply[types.WorkerPage]:
    """List workers. Lost workers stay listed for an hour."""
    result = await call.service.read(ListWorkers(page.limit, page.cursor), page.reading)
    workers = await time_slices.convert_all(_serialize_worker, result.value.workers)
    cursor = PAGING.format_cursor(result.value.next)
    return Reply(
        {"workers": workers, "count": len(workers), "next": cursor},
        headers=read_headers(result, page.reading),
    )


@resource.route(
    "POST",
    "",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.IF_NAMED,
    is_audited=True,
    body=BodyParser(REGISTRATION, _registration_of, uses_rules=True),
    statuses=[201],
    problems=["worker_lost", "id_conflict"],
    response_headers=LOCATION,
)
async def register(call: Call, registration: Registration) -> Reply[types.Session]:
    """Register a worker, which starts its session."""
    session, options = registration
    allowed = None if options is None else allowed_for_worker(call, options)
    async with registering(call.service.replica, allowed, session.worker_id):
        committed = await call.service.propose(session)
    lease_ms = round(call.service.lease_seconds * 1000)
    registered: types.Session = {
        "worker_id": committed.reply.worker_id,
        "lease_seconds": number(lease_ms),
        "heartbeat_seconds": number(lease_ms // HEARTBEATS_PER_LEASE),
    }
    if call.service.rules >= ALL_TYPES_PREFETCHED_FROM:  # Only then do all nodes take so many.
        registered["ahead_types"] = WORKER_TYPES_MAX
    if options and allowed != options and (ignored := not_in_effect(call, options.options)):
        registered["ignored_options"] = ignored
    headers = write_headers(committed) | {"Location": f"/workers/{committed.reply.worker_id}"}
    return Reply(registered, 201, headers)


@resource.get("/{id}", roles=MONITOR, scope=OWN_QUEUES, query=READING, problems=["worker_unknown"])
async def get_worker(call: Call, worker_id: str, reading: Reading) -> Reply[types.Worker]:
    """Get a worker."""
    result = await call.service.read(GetWorker(worker_id), reading)
    headers = read_headers(result, reading)
    view = or_404(result.value, "worker", worker_id, headers)
    return Reply(_serialize_worker(view), headers=headers)


@resource.get(
    "/{id}/work", roles=WORK, scope=OWN_QUEUES, query=READING, problems=["worker_unknown"]
)
async def get_worker_work(call: Call, worker_id: str, reading: Reading) -> Reply[types.WorkerWork]:
    """Tell whether a worker still has work, and otherwise count the tasks that remain for it."""
    result = await call.service.read(GetWorker(worker_id), reading)
    headers = read_headers(result, reading)
    if result.value is None:
        raise unknown("worker", worker_id, headers)
    census = await run_count(call.service, CountRemaining(worker_id), end_of_search())
    outlook: Remaining = census.result
    if not outlook.is_known:
        raise unknown("worker", worker_id, headers)
    counts = outlook.counts
    remaining: types.RemainingTasks = {
        "delayed": counts["delayed"],
        "retrying": counts["retrying"],
        "blocked": counts["blocked"],
        "paused": counts["paused"],
        "behind_key": counts["behind_key"],
        "over_limit": counts["over_limit"],
    }
    work: types.WorkerWork = {
        "in_maintenance": outlook.in_maintenance,
        "remaining": None if outlook.has_work else remaining,
    }
    return Reply(work, headers=headers)


@resource.route(
    "POST",
    "/{id}/drain",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
    body=EMPTY_BODY,
    problems=_SESSION_PROBLEMS,
)
async def drain(call: Call, worker_id: str) -> Reply[types.Draining]:
    """Drain a worker: it finishes its tasks and gets no new ones."""
    committed = await call.service.propose(Drain(worker_id))
    running = list(committed.reply.task_ids)
    return Reply({"success": True, "current_tasks": running}, headers=write_headers(committed))


@resource.route(
    "POST",
    "/{id}/stopping",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=EMPTY_BODY,
    problems=_SESSION_PROBLEMS,
)
async def announce_stop(call: Call, worker_id: str) -> Reply[types.Success]:
    """Drain a worker that was told to stop. If it is lost from now on, no task is blamed."""
    return succeeded(await call.service.propose(Drain(worker_id, is_stopping=True)))


@resource.route(
    "DELETE",
    "/{id}",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    problems=_SESSION_PROBLEMS,
)
async def leave(call: Call, worker_id: str) -> Reply[types.Success]:
    """Deregister a worker; its tasks return to their queues."""
    return succeeded(await call.service.propose(Leave(worker_id)))


@resource.route(
    "POST",
    "/{id}/lease",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=BodyParser(POLL, lambda body: poll_of(body.value)),
    problems=_SESSION_PROBLEMS,
)
async def lease(call: Call, worker_id: str, request: PollRequest) -> Reply[types.Leases]:
    """Lease tasks to a worker. If there are none, the request waits."""
    service = call.service
    await service.check_worker(worker_id)
    await enable(service.replica, worker_id, request.abilities, service.timeout_seconds)
    async with service.while_visible(GetWorker(worker_id), unknown_worker(worker_id)):
        committed = await service.polls.lease(worker_id, request, service.timeout_seconds)
    tasks = await time_slices.convert_all(serialize_lease, committed.reply)
    return Reply({"tasks": tasks}, headers=write_headers(committed))


@resource.route(
    CALL,
    "/{id}",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=False,
    body=BodyParser(OFFER, _offering_of),
    query=IGNORED_QUERY,
)
async def offer(call: Call, worker_id: str, offering: Offering) -> Reply[types.Offer]:
    """Push tasks to a worker over this connection from now on."""
    assert isinstance(call, FrameCall), "the route is served only over /connect"
    service = call.service
    await service.check_worker(worker_id)
    index = await service.sessions.offer(worker_id, offering, call.buffer, service.timeout_seconds)
    await enable(service.replica, worker_id, offering.abilities, service.timeout_seconds)
    offered: types.Offer = {  # Workers of 0.9.0 use a feature only if this names it.
        "success": True,
        "complete_batch": True,
        "arriving_after": True,
        "ahead_timeouts": True,
    }
    if offering.batching:
        offered["batches"] = True
    return Reply(offered, headers={"Quorate-Applied-Index": str(index)})


@resource.route(
    "POST",
    "/{id}/heartbeat",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=fields_of(HEARTBEAT),
    problems=_SESSION_PROBLEMS,
)
async def heartbeat(call: Call, worker_id: str, body: FieldValues) -> Reply[types.Orders]:
    """Renew a worker's session and the listed leases.

    The response tells the worker which tasks to stop.
    """
    service, tokens = call.service, _distinct(body[LEASE_TOKENS])
    blocked_slots = body[BLOCKED_SLOTS]
    held_tokens = with_arriving(service.replica, worker_id, tokens, body.get(ARRIVING_AFTER, None))
    command = Heartbeat(worker_id, held_tokens, service.node_id, blocked_slots=blocked_slots)
    command = with_overrun(service.replica, command, body[OVERRUN_SECONDS] * 1000)
    if body[PLACES] and service.replica.machine.state.machine_version >= DIAGNOSES_FROM:
        command = replace(command, places=tuple(body[PLACES].items()))
    committed = await service.propose(await service.replica.idle_heartbeats.wait_for_round(command))
    offered = service.sessions.abilities_of(worker_id)  # An idle worker makes no further offer.
    await enable(service.replica, worker_id, offered, service.timeout_seconds)
    renewed = committed.reply
    orders = types.Orders(cancel=list(renewed.cancel), lost=list(renewed.lost), drain=renewed.drain)
    if renewed.overdue:
        orders["overdue"] = list(renewed.overdue)
    return Reply(orders, headers=write_headers(committed))


@resource.metrics
def _metrics(service: Service) -> list[Metric]:
    counts = service.replica.machine.answer(GetCounts())
    return [
        metrics.gauge("workers_active", "Workers with an active session.", counts.workers_active),
        metrics.gauge(
            "worker_slots_blocked",
            "Blocked slots of active workers. A slot is blocked if its handler keeps running after "
            "it was cancelled or timed out.",
            counts.slots_blocked,
        ),
    ]


def _serialize_worker(view: WorkerView) -> types.Worker:
    return {
        "id": view.id,
        "name": view.name,
        "status": view.status.value,
        "queues": list(view.queues),
        "types": list(view.types),
        "tags": list(view.tags),
        "slots": view.slots,
        "slots_used": view.slots_used,
        "blocked_slots": view.blocked_slots,
        "current_tasks": list(view.current_tasks),
        "running": [
            {"id": id_, "type": type_, "started_at": timestamps.format_ms(started_at_ms)}
            for id_, type_, started_at_ms in view.running
        ],
        "leased_ahead": view.leased_ahead,
        "tasks_processed": view.tasks_processed,
        "attempts_failed": view.attempts_failed,
        "held_back": list(view.held_back),
        "child_processes": view.has_child_processes,
        "round_robin": view.is_round_robin,
        "steps": view.runs_steps,
        "replay": view.replay,
        "large": view.takes_large,
        "code_version": view.code_version,
        "started_at": timestamps.format_ms(view.started_at_ms),
        "last_heartbeat": timestamps.format_ms(view.last_heartbeat_ms),
        "node": view.node,
    }
