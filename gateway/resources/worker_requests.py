"""The bodies of a worker's requests: its registration, polls, heartbeats and offers."""

from __future__ import annotations

from typing import NamedTuple, TypeVar

from quorate.base.values.constants import (
    ASYNC_SLOTS,
    DEFAULT_QUEUE,
    OVERRUN_SECONDS_MAX,
    PLACE_CHARACTERS_MAX,
    PLACES_MAX,
    SLOTS_MAX,
    WORKER_QUEUES_MAX,
    WORKER_TYPES_MAX,
)
from quorate.base.values.step_values import FIRST_REPLAY, NEWEST_REPLAY
from quorate.cluster.state_machine.scheduling.commands import (
    Register,
    SetTypeOptions,
)
from quorate.gateway.delivery.long_poll import PollRequest
from quorate.gateway.delivery.registrations import Abilities
from quorate.gateway.delivery.worker_push import Offering
from quorate.gateway.resources.attempts import check_token
from quorate.gateway.routing.calls import Body
from quorate.gateway.schema import problems
from quorate.gateway.schema.queries import (
    WAIT_SECONDS_MAX,
)
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.gateway.submitting.submissions import type_options_of
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.validation.task_options import (
    BATCHING,
    OPTIONS_OF_TYPE,
    check_name,
    check_tags,
    check_type,
)
from quorate.protocol.wire.ids import new_id

T = TypeVar("T")

# The highest sequence number (epoch) that a worker's offer of slots may have. The gateway doubles
# this number before passing it to the state machine.
EPOCH_MAX = (1 << 62) - 1
# Maximum number of tokens in a heartbeat, including the tokens of lost leases.
LEASES_NAMED_MAX = 10 * SLOTS_MAX

_check_tokens = field_types.list_of(check_token, items_max=LEASES_NAMED_MAX)
_check_names = field_types.list_of(check_name, items_max=WORKER_QUEUES_MAX, items_min=1)
_check_options = field_types.object_of(
    check_type, field_types.or_null(OPTIONS_OF_TYPE.nested()), entries_max=WORKER_TYPES_MAX
)

WORKER_ID = Field(
    "id",
    field_types.uuid,
    "A UUID of your choice; with it, the request can be repeated safely. Workers whose ids have "
    "the same last 12 digits count as one when a last attempt waits for another worker.",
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
STARTS = Field(
    "starts",
    field_types.boolean,
    "Whether the worker reports with `starting` before it starts a lease that has `at_most_once`. "
    "Otherwise the lease counts as the start. Repeat it like `steps`.",
    default=False,
)
ASYNC_TYPES = Field(
    "async_types",
    field_types.list_of(check_type, items_max=WORKER_TYPES_MAX),
    f"Types of which the worker runs {ASYNC_SLOTS} tasks in all beside those in its `slots`. It "
    "gets tasks only while one of `slots` is free. Repeat it like `steps`.",
    default=[],
)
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
    STARTS,
    ASYNC_TYPES,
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
POLL = Shape("Wish", TASKS_MAX, WAIT, REQUEST_ID, HELD, STEPS_AGAIN, LARGE_AGAIN, REPLAY, STARTS)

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
STARTING = Field(
    "starting",
    _check_tokens,
    "Tokens of leases with `at_most_once` that are about to start. Start those that the response "
    "has neither in `lost` nor in `cancel`. Such a heartbeat ignores its other fields.",
)
HEARTBEAT = Shape(
    "Heartbeat", LEASE_TOKENS, BLOCKED_SLOTS, ARRIVING_AFTER, OVERRUN_SECONDS, PLACES, STARTING
)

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
    STARTS,
    ASYNC_TYPES,
)


class Registration(NamedTuple):
    """A worker's session, and the options of its task types if it gives any."""

    session: Register
    options: SetTypeOptions | None


def registration_of(body: object, defaults: SubmitDefaults, *, node: str) -> Registration:
    """The session and type options that a worker registers."""
    fields = problems.parse(REGISTRATION, body)
    worker_id = fields.get(WORKER_ID, "") or new_id()
    types = distinct(fields[TYPES])
    command = type_options_of(fields.get(OPTIONS, {}), defaults)
    session = Register(
        worker_id=worker_id,
        name=fields.get(NAME, worker_id),
        queues=distinct(fields[QUEUES]),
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
        reports_starts=fields[STARTS],
        async_types=distinct(fields[ASYNC_TYPES]),
        once_types=tuple(each.type for each in command.options if each.max_attempts == 1),
    )
    return Registration(session, command if command.types else None)


def registration_in(body: Body) -> Registration:
    service = body.call.service
    return registration_of(body.value, service.defaults, node=service.node_id)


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


def offering_of(body: Body) -> Offering:
    fields = problems.parse(OFFER, body.value)
    prefetch = tuple((fields.get(PREFETCH, None) or {}).items())
    batches = fields.get(BATCHES, None) or {}
    batching = tuple((type_, *options) for type_, options in batches.items())
    return Offering(
        epoch=fields[EPOCH],
        slots=fields[OFFERED_SLOTS],
        lease_tokens=_held_tokens(fields),
        ahead=prefetch,
        abilities=_abilities(fields)._replace(async_types=distinct(fields[ASYNC_TYPES])),
        batching=batching,
        arriving_after=fields.get(ARRIVING_AFTER, None),
        ahead_timeouts=fields[PREFETCH_TIMEOUTS],
    )


def _abilities(fields: FieldValues) -> Abilities:
    return Abilities(fields[STEPS], fields[LARGE], fields[REPLAY], fields[STARTS])


def _held_tokens(fields: FieldValues) -> tuple[int, ...] | None:
    tokens = fields.get(HELD, None)
    return None if tokens is None else distinct(tokens)


def distinct(items: tuple[T, ...]) -> tuple[T, ...]:
    return tuple(dict.fromkeys(items))
