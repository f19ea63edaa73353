"""Queries about limits, and their results. `state_machine/queries.py` has the conventions."""

from __future__ import annotations

from dataclasses import dataclass
from heapq import nsmallest
from itertools import islice
from typing import NamedTuple

from quorate.cluster.constants import PAUSED_TENANTS_MAX
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.queries import Query, Sees
from quorate.cluster.state_machine.records.limit_registry import Limit
from quorate.cluster.state_machine.records.settings import LimitSettings
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, no_queue
from quorate.cluster.state_machine.state import State

UNKNOWN_LISTED_MS = 600_000  # How long an unknown limit is listed after its last task has started.
LANES_MAX = 20_000  # How many lists of waiting tasks one query counts, for all its limits together.


class LimitView(NamedTuple):
    """A limit as it was when the query was answered."""

    name: str
    settings: LimitSettings
    in_use: int  # The units that running tasks use, added up over all tenants.
    owners: tuple[str, ...] = ()
    pauses: int = 0  # How many pauses the limit has: 1 at most, unless it is per tenant.
    # The end of the pause that concerns no single tenant, in calendar time.
    paused_until_ms: int | None = None
    paused_tenants: tuple[tuple[str, int], ...] = ()  # The first few by name, with their end times.
    waiting: int = 0  # The pending tasks that list the limit, unless they wait for a key.


class LimitPage(NamedTuple):
    """A page of limits, sorted by name, and the cursor of the next page."""

    limits: tuple[LimitView, ...]
    next: str | None


@dataclass(frozen=True, slots=True)
class GetLimit(Query[LimitView | None]):
    """One limit by name."""

    name: str
    sees: Sees | None = None


@dataclass(frozen=True, slots=True)
class ListLimits(Query[LimitPage]):
    """List the limits, sorted by name.

    The cursor is the name of the last limit on the previous page.
    """

    limit: int = 100
    cursor: str | None = None
    sees: Sees | None = None


class UnknownLimit(NamedTuple):
    """The latest task of a queue that started without the limit *name*, which does not exist."""

    name: str
    queue: str
    task_id: str
    type: str


@dataclass(frozen=True, slots=True)
class ListUnknownLimits(Query[tuple[UnknownLimit, ...]]):
    """The limits that do not exist, but that tasks which started recently have named.

    A node knows only of the tasks that started after its last loaded snapshot.
    """

    sees: Sees | None = None


@answers(ListUnknownLimits, scope=no_queue, hides=Hides.RECORDS)
def list_unknown(state: State, query: ListUnknownLimits) -> tuple[UnknownLimit, ...]:
    """The unknown limits, sorted by name and queue."""
    flow = state.flow
    uses = [
        UnknownLimit(name, queue, task_id, type_)
        for (name, queue), (task_id, type_, at_ms) in flow.unknown_uses.items()
        if name not in flow.by_key
        and flow.now_ms - at_ms < UNKNOWN_LISTED_MS
        and (query.sees is None or query.sees(queue))
    ]
    return tuple(sorted(uses))


@answers(GetLimit, scope=no_queue, hides=Hides.RECORDS)
def get(state: State, query: GetLimit) -> LimitView | None:
    """The limit, if it is set."""
    limit = state.flow.by_key.get(query.name)
    return None if limit is None else _view(state, limit, query.sees, LANES_MAX)


@answers(ListLimits, scope=no_queue, hides=Hides.RECORDS)
def list_page(state: State, query: ListLimits) -> LimitPage:
    """A page of the limits."""
    limits: list[Limit] = []
    has_more = False
    for limit in state.flow.listing.after(query.cursor or ""):
        if len(limits) == query.limit:
            has_more = True
            break
        limits.append(limit)
    with_waiting_tasks = sum([limit.name in state.flow.sub_queues for limit in limits])
    lanes_max = LANES_MAX // max(1, with_waiting_tasks)
    views = [_view(state, limit, query.sees, lanes_max) for limit in limits]
    return LimitPage(tuple(views), views[-1].name if has_more else None)


def _count_waiting(state: State, limit: Limit, sees: Sees | None, lanes_max: int) -> int:
    lanes = (
        lane
        for sub_queue in islice(state.flow.sub_queues.get(limit.name, ()), lanes_max)
        if sees is None or sees(sub_queue.queue.name)
        for lane in sub_queue.lanes.values()
    )
    return sum([len(lane.tasks) for lane in islice(lanes, lanes_max)])


def _view(state: State, limit: Limit, sees: Sees | None, lanes_max: int) -> LimitView:
    in_use = sum([limiter.used for limiter in limit.limiters.values()])
    tenants = nsmallest(PAUSED_TENANTS_MAX, filter(None, limit.pauses))
    ends = [calendar.date_ms(state, limit.pauses[tenant].until_ms) for tenant in tenants]
    return LimitView(
        limit.name,
        limit.settings,
        in_use,
        owners=limit.owners,
        pauses=len(limit.pauses),
        paused_until_ms=calendar.date_ms(state, limit.paused_until_ms(None)),
        paused_tenants=tuple(zip(tenants, ends, strict=True)),
        waiting=_count_waiting(state, limit, sees, lanes_max),
    )
