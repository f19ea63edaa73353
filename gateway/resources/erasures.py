"""`/erasures`: erases a tenant, and reports how far each node has got.

The tenant's name is in no path and no response, so that it reaches no log.
"""

from __future__ import annotations

from prometheus_client.core import Metric

from quorate.cluster.state_machine.erasing.erasures import EraseTenant, GetErasure
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.operations.bulk_operations import unknown
from quorate.gateway.access.roles import OPERATE, READ
from quorate.gateway.resources.bulk_actions import OPERATION_ID
from quorate.gateway.resources.cluster import all_nodes
from quorate.gateway.resources.operations import start_operation
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import (
    ALL_QUEUES,
    LOCATION,
    Resource,
    fields_of,
    path_id,
)
from quorate.gateway.schema import metrics
from quorate.gateway.schema.outcomes import read_headers
from quorate.gateway.schema.problems import of_refusal
from quorate.gateway.schema.queries import READING, Reading
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.validation.task_options import check_tenant
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/erasures", key=path_id("operation_unknown"))

TENANT = Field("tenant", check_tenant, "The tenant to erase.", is_required=True)
NOT_REACHED = (
    "older backups, also deleted ones in a versioned bucket, and the disks of former members",
    "rows in your outbox tables",
    "values in the store, such as Celery's results",
    "results that a parent or a dependant outside the tenant has received",
    "tasks without a tenant from a handler's own Thread or process, or a batch of several tenants",
    "what a thread that has outlived its handler, or a lost worker, submits later: erase again",
    "unfinished uploads, which expire after ten minutes",
    "the names of the tenant and its schedules in the audit trail",
)


@resource.route(
    "POST",
    "",
    roles=OPERATE,
    scope=ALL_QUEUES,
    retry=RetrySafety.IF_NAMED,
    is_audited=True,
    body=fields_of(Shape("ErasureRequest", TENANT, OPERATION_ID)),
    statuses=[202],
    problems=["operation_conflict", "operations_full"],
    response_headers=LOCATION,
)
async def erase_tenant(call: Call, body: FieldValues) -> Reply[types.Started]:
    """End and delete all tasks of a tenant and all that is derived from them, also on the disks."""
    operation_id = body.get(OPERATION_ID, "") or new_id()
    return await start_operation(call, EraseTenant(operation_id, body[TENANT]))


@resource.get("/{id}", roles=READ, scope=ALL_QUEUES, query=READING, problems=["operation_unknown"])
async def get_erasure(call: Call, operation_id: str, reading: Reading) -> Reply[types.Erasure]:
    """Get the progress of an erasure. Its stage is `finished` once every member has erased."""
    result = await call.service.read(GetErasure(operation_id), reading)
    view, headers = result.value, read_headers(result, reading)
    if view is None:
        raise of_refusal(unknown(operation_id), headers)
    nodes = []
    if view.erase_before is not None:
        nodes = [_node_progress(node, view.erase_before) for node in await all_nodes(call.service)]
    erasure: types.Erasure = {
        "id": operation_id,
        "stage": "finished" if nodes and all(node["erased"] for node in nodes) else view.stage,
        "deleted": view.deleted,
        "workers": list(view.workers),
        "nodes": nodes,
        "not_reached": list(NOT_REACHED),
    }
    return Reply(erasure, headers=headers)


@resource.metrics
def _metrics(service: Service) -> list[Metric]:
    count = len(service.replica.machine.state.of(Maintenance).erasing)
    description = "Erasures that have not reached the stage `files`. Their tenants get no tasks."
    return [metrics.gauge("erasures", description, count)]


def _node_progress(node: types.Node, before: int) -> types.ErasedNode:
    view = node["cluster"]
    if view is None:
        return {"id": node["id"], "erased": False, "problem": node["error"], "kept": []}
    # The search may have missed the tasks of a block that it could not read.
    is_erased = view["erased_before"] >= before and not view["missing_bodies"]
    kept = {"evidence-*": view["evidence_files"], "lost-*.backup": view["lost_backups"]}
    return {
        "id": node["id"],
        "erased": is_erased,
        "problem": None if is_erased else _problem(view),
        "kept": [pattern for pattern, count in kept.items() if count],
    }


def _problem(view: types.Cluster) -> str | None:
    if view["missing_bodies"]:
        return "it has damaged data; repair or delete that, and erase again"
    if view["trouble"]:
        return "it is out of service"
    return None if view["quorum"] else "it has no contact with a leader"
