"""Queries about limits, and their results. `state_machine/queries.py` has the conventions."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from heapq import nsmallest
from itertools import islice
from typing import NamedTuple

from quorate.base.values.constants import PAUSED_TENANTS_MAX
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.flow_control.savings import first_of
from quorate.cluster.state_machine.queries import Query, Sees
from quorate.cluster.state_machine.records.limit_registry import Limit
from quorate.cluster.state_machine.records.settings import LimitSettings
from quorate.cluster.state_machine.records.steps import NO_ATTEMPTS, Step
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, no_queue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.records import Workflows

UNKNOWN_LISTED_MAX = 100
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
    """A task of a queue that waits for the limit *name*, which does not exist."""

    name: str
    queue: str
    task_id: str
    type: str


@dataclass(frozen=True, slots=True)
class ListUnknownLimits(Query[tuple[UnknownLimit, ...]]):
    """The limits that do not exist, and for which tasks or their functions wait."""

    sees: Sees | None = None


@answers(ListUnknownLimits, scope=no_queue, hides=Hides.RECORDS)
def list_unknown(state: State, query: ListUnknownLimits) -> tuple[UnknownLimit, ...]:
    """The unknown limits, sorted by name and queue."""
    uses: dict[tuple[str, str], UnknownLimit] = {}
    for name, task in _waiting_for_missing(state):
        queue = task.spec.queue
        if (name, queue) not in uses and (query.sees is None or query.sees(queue)):
            uses[name, queue] = UnknownLimit(name, queue, task.id, task.spec.type)
    return tuple(nsmallest(UNKNOWN_LISTED_MAX, uses.values()))


def _waiting_for_missing(state: State) -> Iterator[tuple[str, Task]]:
    """Samples of the tasks that wait for a limit which does not exist, each with its name."""
    flow = state.flow
    names = flow.missing_of(tuple([(name, 1) for name in islice(flow.sub_queues, LANES_MAX)]))
    for name in names:
        for sub_queue in islice(flow.sub_queues[name], LANES_MAX // len(names)):
            yield name, first_of(next(iter(sub_queue.lanes.values())))
    # Each review of such a function moves it to the end.
    for step in islice(reversed(state.of(Workflows).backoffs), LANES_MAX):
        assert step.owner is not None, "a step in an index has an owner"
        yield from [(name, step.owner) for name in missing_for(state, step)]


def missing_for(state: State, step: Step) -> list[str]:
    """The limits that do not exist, and for which *step* waits."""
    attempts = step.attempts or NO_ATTEMPTS
    return state.flow.missing_of(attempts.limits) if attempts.waits_for_limit else []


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
