"""`/store`: values by bucket and key.

A watch is a long poll that names the versions which the reader knows, so it works on any node.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from prometheus_client.core import Metric

from quorate.base.values.constants import KEY_CHARACTERS_MAX, TTL_SECONDS_MAX
from quorate.cluster.results import Consistency, QueryResult
from quorate.cluster.state_machine.store.commands import (
    VALUE_BYTES_MAX,
    ClearBucket,
    DeleteKey,
    PutKey,
)
from quorate.cluster.state_machine.store.queries import (
    KeyPage,
    KeyView,
    ListBuckets,
    ListKeys,
    ReadKeys,
)
from quorate.cluster.state_machine.store.records import MISSING, Store
from quorate.gateway.access.permits import while_allowed
from quorate.gateway.access.roles import READ, STORE
from quorate.gateway.resources.polls import WAIT
from quorate.gateway.routing.calls import Body, BodyParser, Call
from quorate.gateway.routing.resource import (
    OWN_QUEUES,
    Resource,
    fields_of,
    path_name,
)
from quorate.gateway.schema import metrics, problems, queries
from quorate.gateway.schema.outcomes import or_404, read_headers, write_headers
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.queries import FRESH, WAIT_SECONDS_MAX, PageRequest, Reading
from quorate.gateway.schema.responses import Reply, stored
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Check
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.encoding import encode
from quorate.protocol.wire.retry_safety import RetrySafety

KEYS_MAX = 1_000  # In one read.

_KEY_PATTERN = rf"[^\x00-\x1f\x7f]{{1,{KEY_CHARACTERS_MAX}}}"
_is_key = re.compile(_KEY_PATTERN).fullmatch
_DOTS = [".", ".."]  # No URL can have these as a part of its path.


def _key_of(value: object) -> str:
    if isinstance(value, str) and _is_key(value) and value not in _DOTS:
        return value
    raise field_types.refused(
        f"must be a text of 1 to {KEY_CHARACTERS_MAX} characters without control characters, and "
        f"neither '.' nor '..', not {field_types.format_value(value)}"
    )


check_key = Check(
    _key_of, {"type": "string", "pattern": f"^{_KEY_PATTERN}$", "not": {"enum": _DOTS}}
)
check_version = field_types.integer(0, (1 << 53) - 1)
KEY = path_name(check_key, "key")

resource = Resource("/store", key=path_name(field_types.name(), "bucket"))


# Writing.

VALUE = Field("value", field_types.anything, "Any value; 1 MiB at most.", is_required=True)
TTL = Field(
    "ttl",
    field_types.or_null(field_types.thousandths(0.001, TTL_SECONDS_MAX)),
    "Seconds after which the key is deleted. Without it, the key stays.",
)
IF_VERSION = Field(
    "if_version",
    field_types.or_null(check_version),
    "Store the value only if the key has this version. 0: only if the key does not exist.",
)
EVICTABLE = Field(
    "evictable",
    field_types.boolean,
    "Whether the key may be deleted early when memory or disk space is short.",
    default=False,
)
FINAL = Field(
    "final",
    field_types.boolean,
    "Whether only a put with `if_version` can replace this value.",
    default=False,
)
LINGER = Field(
    "linger",
    field_types.boolean,
    "Whether a busy node may hold the write for up to 10 ms, to commit it together with another.",
    default=False,
)
WRITE_ID = Field(
    "id",
    field_types.text(characters_max=64),
    "Any new text. If the write is repeated with it within a minute, nothing changes, and the "
    "response tells the outcome of the first one.",
)
PUT = Shape("NewValue", VALUE, TTL, IF_VERSION, EVICTABLE, FINAL, LINGER, WRITE_ID)


class _Put(NamedTuple):
    lingers: bool
    command_for: Callable[[str, str], PutKey]  # Makes the command for a bucket and a key.


def _put_of(body: Body) -> _Put:
    fields = problems.parse(PUT, body.value)
    payload = encode(fields[VALUE], body.format)
    if len(payload) > VALUE_BYTES_MAX:
        detail = f"value has {len(payload):,} bytes, the limit is {VALUE_BYTES_MAX:,}"
        raise Problem("too_large", detail)
    command_for = partial(
        PutKey,
        payload=payload,
        content_type=str(body.format),
        write_id=fields[WRITE_ID],
        ttl_ms=fields[TTL],
        is_evictable=fields[EVICTABLE],
        is_final=fields[FINAL],
        if_version=fields[IF_VERSION],
    )
    return _Put(fields[LINGER], command_for)


@resource.route(
    "PUT",
    "/{bucket}/{key}",
    roles=STORE,
    scope=OWN_QUEUES,
    retry=RetrySafety.IF_NAMED,
    is_audited=False,
    inner_key=KEY,
    body=BodyParser(PUT, _put_of, payload_field=VALUE.name),
    problems=["cluster_full"],
)
async def put_key(call: Call, bucket: str, key: str, put: _Put) -> Reply[types.KeyWritten]:
    """Store a value."""
    lingers = put.lingers and not call.service.notifier.is_watched(bucket, key)
    committed = await call.service.propose(put.command_for(bucket, key), may_linger=lingers)
    version, count = committed.reply
    headers = write_headers(committed)
    if version != MISSING:
        return Reply({"stored": True, "version": version, "count": count}, 200, headers)
    # The value was not stored, so respond with the current one.
    page = (await call.service.read_after(ReadKeys(bucket, ((key, None),)), committed.index)).value
    (view,) = page.views
    value = stored(view.payload, view.content_type)
    return Reply(
        {"stored": False, "version": view.version, "count": page.keys, "value": value}, 200, headers
    )


DELETED_VERSION = Field(
    "if_version",
    field_types.integer_text(check_version),
    "Delete the key only if it has this version.",
)


@resource.route(
    "DELETE",
    "/{bucket}/{key}",
    roles=STORE,
    scope=OWN_QUEUES,
    retry=RetrySafety.IF_NAMED,
    is_audited=False,
    inner_key=KEY,
    query=queries.fields_query(DELETED_VERSION, WRITE_ID),
    problems=["cluster_full"],
)
async def delete_key(
    call: Call, bucket: str, key: str, query: FieldValues
) -> Reply[types.KeyDeleted]:
    """Delete a key."""
    command = DeleteKey(bucket, key, query[WRITE_ID], query[DELETED_VERSION])
    committed = await call.service.propose(command)
    version, count = committed.reply
    return Reply({"deleted": version != MISSING, "count": count}, 200, write_headers(committed))


@resource.route(
    "DELETE",
    "/{bucket}",
    roles=STORE,
    scope=OWN_QUEUES,
    retry=RetrySafety.IF_NAMED,
    is_audited=True,
    query=queries.fields_query(WRITE_ID),
    problems=["cluster_full"],
)
async def clear_bucket(call: Call, bucket: str, query: FieldValues) -> Reply[types.BucketCleared]:
    """Delete up to 1,000 keys of a bucket."""
    committed = await call.service.propose(ClearBucket(bucket, query[WRITE_ID]))
    return Reply({"count": committed.reply.keys}, 200, write_headers(committed))


# Reading and watching.


def _serialize_entry(view: KeyView) -> types.StoreEntry:
    return {
        "key": view.key,
        "value": stored(view.payload, view.content_type),
        "version": view.version,
        "bytes": view.size,
        "expires_at": timestamps.format_ms(view.expires_at_ms),
        "evictable": view.is_evictable,
        "final": view.is_final,
    }


KNOWN_VERSION = Field(
    "version",
    field_types.integer_text(check_version),
    "With `wait`: wait while the key has this version. With 0, wait until it exists.",
    default=MISSING,
)


@resource.get(
    "/{bucket}/{key}",
    roles=STORE + READ,
    scope=OWN_QUEUES,
    inner_key=KEY,
    query=queries.fields_query(WAIT, KNOWN_VERSION, *queries.FRESHNESS),
    problems=["key_unknown"],
)
async def get_key(call: Call, bucket: str, key: str, query: FieldValues) -> Reply[types.StoreEntry]:
    """Get a value, or wait for it."""
    service, reading = call.service, queries.reading_of(query)
    # `ReadKeys` leaves out a key that still has the given version. With None, it never does.
    changed = ReadKeys(bucket, ((key, query[KNOWN_VERSION] if query[WAIT] else None),))
    result = await _read_changes(service, changed, query[WAIT], reading)
    if not result.value.views:  # The wait has ended without a change.
        result = await service.read_after(ReadKeys(bucket, ((key, None),)), result.index)
    (view,) = result.value.views
    headers = read_headers(result, reading)
    entry = or_404(None if view.version == MISSING else view, "key", f"{key} in {bucket}", headers)
    return Reply(_serialize_entry(entry), headers=headers)


KNOWN_VERSIONS = Field(
    "keys",
    field_types.object_of(check_key, field_types.or_null(check_version), entries_max=KEYS_MAX),
    "For each key, the version that the reader knows. With null, the key is always returned.",
    is_required=True,
)
CHANGE_WAIT = Field("wait", field_types.wait_seconds, WAIT.description, default=0)


@resource.route(
    "POST",
    "/{bucket}",
    roles=STORE + READ,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=fields_of(Shape("KnownKeys", KNOWN_VERSIONS, CHANGE_WAIT)),
)
async def read_keys(call: Call, bucket: str, body: FieldValues) -> Reply[types.ChangedKeys]:
    """Get several keys, or wait until one of them changes."""
    query = ReadKeys(bucket, tuple(body[KNOWN_VERSIONS].items()))
    result = await _read_changes(call.service, query, body[CHANGE_WAIT], FRESH)
    views, count, has_more = result.value
    entries = list(map(_serialize_entry, views))
    return Reply({"entries": entries, "count": count, "more": has_more}, 200, read_headers(result))


async def _read_changes(
    service: Service, query: ReadKeys, wait_ms: int, reading: Reading
) -> QueryResult[KeyPage]:
    """Repeat *query* after each change of its keys, until it finds a change or the wait is over."""
    until = service.now() + min(wait_ms / 1000, WAIT_SECONDS_MAX)
    result = await service.read(query, reading)
    while query.known and not result.value.views:
        if service.is_stopping or service.now() >= until:
            break
        # No entry is applied between the read and this subscription, because nothing is awaited.
        with service.notifier.keys_changing(query.bucket, dict(query.known)) as wakeup:
            async with while_allowed(lambda caller: caller.check_queue(query.bucket)):
                await wakeup.wait(until)
        result = await service.read(query, Reading(Consistency.STALE, wakeup.index))
    return result


# Lists.

KEY_PAGING = queries.paging_by_text("k", characters_max=KEY_CHARACTERS_MAX)
BUCKET_PAGING = queries.paging_by_name("b")
PREFIX = Field(
    "prefix",
    field_types.text(characters_max=KEY_CHARACTERS_MAX, characters_min=0),
    "Only keys that begin with this text.",
    default="",
)
VALUES = Field(
    "values",
    field_types.one_of({"true": True, "false": False}),
    "With `false`, each `value` is null.",
    default="true",
)


@resource.get(
    "/{bucket}",
    roles=STORE + READ,
    scope=OWN_QUEUES,
    query=queries.fields_query(PREFIX, VALUES, *KEY_PAGING.fields),
)
async def list_keys(call: Call, bucket: str, query: FieldValues) -> Reply[types.KeyPage]:
    """List the keys of a bucket in order, with their values."""
    limit, cursor, reading = KEY_PAGING.request_of(query)
    listing = ListKeys(bucket, limit, cursor, query[PREFIX], query[VALUES])
    result = await call.service.read(listing, reading)
    views, count, has_more = result.value
    page: types.KeyPage = {
        "entries": list(map(_serialize_entry, views)),
        "count": count,
        "next": KEY_PAGING.format_cursor(views[-1].key if has_more else None),
    }
    return Reply(page, headers=read_headers(result, reading))


@resource.get("", roles=STORE + READ, scope=OWN_QUEUES, query=BUCKET_PAGING.query)
async def list_buckets(call: Call, request: PageRequest[str]) -> Reply[types.BucketPage]:
    """List the buckets that have keys, by name."""
    result = await call.service.read(ListBuckets(request.limit, request.cursor), request.reading)
    buckets, cursor = result.value
    page: types.BucketPage = {
        "buckets": [{"name": name, "count": count, "bytes": size} for name, count, size in buckets],
        "next": BUCKET_PAGING.format_cursor(cursor),
    }
    return Reply(page, headers=read_headers(result, request.reading))


@resource.metrics
def _metrics(service: Service) -> list[Metric]:
    store = service.replica.machine.state.of(Store)

    def by_kind(name: str, description: str, kept: int, evictable: int) -> Metric:
        return metrics.gauges(name, description, "evictable", {"false": kept, "true": evictable})

    kept, evictable = store.kept, store.evictable
    return [
        by_kind("store_keys", "Keys in the store.", kept.count, evictable.count),
        by_kind("store_memory_bytes", "Memory of the store's keys.", kept.memory, evictable.memory),
        by_kind("store_disk_bytes", "Size of the values on disk.", kept.stored, evictable.stored),
        metrics.gauge(
            "store_watched_keys",
            "Keys that readers wait for on this node.",
            service.notifier.watched_keys,
        ),
    ]
