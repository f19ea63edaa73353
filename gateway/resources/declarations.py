"""`/declarations`: which declarations of each module are in force, and which a cluster lacks."""

from __future__ import annotations

from functools import partial

from quorate.cluster.state_machine.flow_control.commands import SetQueue
from quorate.cluster.state_machine.owners.in_force import Declare, PreviewDeclare, ReportUnapplied
from quorate.cluster.state_machine.owners.unapplied import FindUnapplied
from quorate.cluster.state_machine.records.settings import HELD
from quorate.gateway.access.roles import OPERATE, WORK
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import ALL_QUEUES, OWN_QUEUES, Resource, fields_of
from quorate.gateway.schema.outcomes import succeeded
from quorate.gateway.schema.queries import FRESH
from quorate.gateway.schema.responses import Reply
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/declarations")
_post = partial(resource.route, "POST", retry=RetrySafety.ALWAYS, is_audited=False)

_check_name = field_types.text(characters_max=300)
_check_items = field_types.object_of(
    _check_name, field_types.text(characters_max=64), entries_max=10_000
)
MODULES = Field(
    "modules",
    field_types.object_of(_check_name, _check_items, entries_max=1_000),
    "For each owner, the digest of each item, such as `limit crm`.",
    is_required=True,
)
WORKER = Field("worker", field_types.uuid, "The worker. Without one, all is applied already.")
APPLIED = Field(
    "applied",
    field_types.list_of(_check_name, items_max=1_000),
    "The owners whose declarations the worker has applied in its turn.",
    default=[],
)
ITEMS = Field("items", _check_items, "The digest of each item to check.", is_required=True)
REPORTER = Field("worker", field_types.uuid, "The worker.", is_required=True)
PROBLEM = Field("problem", field_types.text(characters_max=1_000), "What is wrong, if anything.")
QUEUE = Field("queue", field_types.name(), "The queue.", is_required=True)


@_post(
    "",
    roles=OPERATE,
    scope=ALL_QUEUES,
    body=fields_of(Shape("ModuleDigests", MODULES, WORKER, APPLIED)),
    problems=["worker_lost", "cluster_full"],
)
async def declare(call: Call, body: FieldValues) -> Reply[types.Turn]:
    """Put declarations in force, unless live workers have others."""
    modules = tuple((owner, tuple(sorted(items.items()))) for owner, items in body[MODULES].items())
    command = Declare(modules, body[WORKER], body[APPLIED])
    turn = (await call.service.read(PreviewDeclare(command), FRESH)).value
    due, waiting, applying = turn or (await call.service.propose(command)).reply
    return Reply({"due": list(due), "waiting": list(waiting), "applying": list(applying)})


@_post("/check", roles=WORK, scope=OWN_QUEUES, body=fields_of(Shape("DeclaredItems", ITEMS)))
async def check_declarations(call: Call, body: FieldValues) -> Reply[types.Unapplied]:
    """List a worker's declarations that are not in force."""
    unapplied = await call.service.read(FindUnapplied(tuple(body[ITEMS].items())), FRESH)
    return Reply({"unapplied": list(unapplied.value)})


@_post(
    "/problem",
    roles=WORK,
    scope=OWN_QUEUES,
    body=fields_of(Shape("DeclarationProblem", REPORTER, PROBLEM)),
    problems=["worker_unknown", "worker_lost", "cluster_full"],
)
async def report_declarations(call: Call, body: FieldValues) -> Reply[types.Success]:
    """Replace a worker's entry in the list of problems."""
    return succeeded(
        await call.service.propose(ReportUnapplied(body[REPORTER], body.get(PROBLEM, "")))
    )


@_post(
    "/hold",
    roles=WORK,
    scope=OWN_QUEUES,
    is_audited=True,
    body=fields_of(Shape("HeldQueue", QUEUE)),
    problems=["queues_full"],
)
async def hold_queue(call: Call, body: FieldValues) -> Reply[types.Success]:
    """If a queue has never had settings, let its tasks wait until it gets some."""
    return succeeded(await call.service.propose(SetQueue(body[QUEUE], HELD, only_if_missing=True)))
