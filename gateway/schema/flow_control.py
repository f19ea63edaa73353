"""Read the settings of queues and limits from requests. `serializers.py` writes the responses."""

from __future__ import annotations

from quorate.cluster.state_machine.records.settings import (
    WEIGHT_MAX,
    LimitSettings,
    QueueSettings,
    Rate,
)
from quorate.gateway.resources.task_options import SECONDS_MAX, check_tenant
from quorate.gateway.schema import field_types
from quorate.gateway.schema.field_types import Check, Schema
from quorate.gateway.schema.fields import Field, Members, Shape

COUNT_MAX = 1_000_000
LENGTH_MAX = 1_000_000_000
TENANTS_WEIGHTED_MAX = 1_000

_check_count = field_types.integer(1, COUNT_MAX)
_check_weight = field_types.integer(1, WEIGHT_MAX)

COUNT = Field("count", _check_count, "How many tasks may start in the period.", is_required=True)
SECONDS = Field(
    "seconds",
    field_types.thousandths(1, SECONDS_MAX),
    "Length of the period. Task starts are spread evenly over the period.",
    is_required=True,
)
BURST = Field(
    "burst", _check_count, "How many tasks may start at once after an idle period.", default=1
)
RATE_MEMBERS = Shape(
    *("Rate", COUNT, SECONDS, BURST), what='the rate, such as {"count": 10, "seconds": 60},'
)


def _check_rate() -> Check[Rate | None]:
    members = field_types.or_null(RATE_MEMBERS.nested())
    return Check(lambda value: _rate_of(members(value)), members.schema)


def _rate_of(members: Members | None) -> Rate | None:
    if members is None:
        return None
    return Rate(members[COUNT], members[SECONDS], members[BURST])


def _check_tenant_weights() -> Check[tuple[tuple[str, int], ...]]:
    weights = field_types.object_of(check_tenant, _check_weight, entries_max=TENANTS_WEIGHTED_MAX)
    return Check(lambda value: tuple(sorted(weights(value).items())), weights.schema)


_check_maximum = field_types.or_null(_check_count)
MAX_CONCURRENCY = Field(
    "max_concurrency", _check_maximum, "How many tasks of the queue may run at the same time."
)
RATE = Field("rate", _check_rate(), "How many tasks of the queue may start in a period.")
MAX_LENGTH = Field(
    "max_length",
    field_types.or_null(field_types.integer(1, LENGTH_MAX)),
    "How many tasks of the queue may wait. Further submissions are refused with `queue_full`.",
)
WEIGHT = Field(
    "weight",
    _check_weight,
    "A worker that serves several queues takes tasks from them in proportion to their weights. "
    "Weights apply only among tasks of equal priority.",
    default=1,
)
TENANT_CONCURRENCY = Field(
    "tenant_concurrency", _check_maximum, "How many tasks of each tenant may run at the same time."
)
TENANT_RATE = Field(
    "tenant_rate", _check_rate(), "How many tasks of each tenant may start in a period."
)
TENANT_WEIGHTS = Field(
    "tenant_weights",
    _check_tenant_weights(),
    "Each tenant's relative share of task starts. Tenants that are not listed have weight 1.",
    default={},
)
QUEUE_SETTINGS = Shape(
    "QueueSettings",
    *(MAX_CONCURRENCY, RATE, MAX_LENGTH, WEIGHT, TENANT_CONCURRENCY, TENANT_RATE, TENANT_WEIGHTS),
)

CONCURRENCY = Field(
    "concurrency", _check_maximum, "Total units of this limit that running tasks may use."
)
LIMIT_RATE = Field("rate", _check_rate(), "Units of this limit that tasks may use in each period.")
PER = Field(
    "per",
    field_types.or_null(field_types.one_of({"tenant": True})),
    "With `tenant`, each tenant has a separate limit. With null, all tasks share one limit.",
)
_SET: Schema = {"not": {"type": "null"}}
LIMIT_SETTINGS = Shape(
    "LimitSettings",
    *(CONCURRENCY, LIMIT_RATE, PER),
    rule={
        "anyOf": [
            {"required": [field.name], "properties": {field.name: _SET}}
            for field in (CONCURRENCY, LIMIT_RATE)
        ]
    },
)


def queue_settings(body: object) -> QueueSettings:
    """The settings of a queue that a body describes. An omitted setting gets its default."""
    members = QUEUE_SETTINGS.read(body)
    members.close()
    return QueueSettings(
        max_concurrency=members[MAX_CONCURRENCY],
        rate=members[RATE],
        max_length=members[MAX_LENGTH],
        weight=members[WEIGHT],
        tenant_concurrency=members[TENANT_CONCURRENCY],
        tenant_rate=members[TENANT_RATE],
        tenant_weights=members[TENANT_WEIGHTS],
    )


def limit_settings(body: object) -> LimitSettings:
    """The settings of a limit that a body describes."""
    members = LIMIT_SETTINGS.read(body)
    if not members.has_mistakes and members[CONCURRENCY] is None and members[LIMIT_RATE] is None:
        members.refuse("", "give concurrency, rate, or both")
    members.close()
    return LimitSettings(members[CONCURRENCY], members[LIMIT_RATE], bool(members[PER]))
