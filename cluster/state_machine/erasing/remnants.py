"""Removes a tenant's records other than its tasks, which must have been removed already.

Idempotency keys stay: they are digests, and they keep a late repetition from adding its task again.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from functools import partial
from itertools import accumulate, chain
from typing import Final

import msgspec

from quorate.base.values.events import Event
from quorate.cluster.state_machine.event_history import ERASED
from quorate.cluster.state_machine.flow_control import changes, pauses, usage
from quorate.cluster.state_machine.flow_control.commands import ResumeLimit, SetQueue
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.schedules.changes import delete
from quorate.cluster.state_machine.schedules.commands import DeleteSchedule
from quorate.cluster.state_machine.schedules.records import Schedules
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.statistics import records as statistics
from quorate.cluster.state_machine.statistics.records import Statistics
from quorate.cluster.state_machine.tasks import uploads
from quorate.cluster.state_machine.unique.records import UniqueTasks
from quorate.cluster.state_machine.uploads.records import Uploads

# The work of one command. Each generator below yields the cost of what it has just removed.
WORK_MAX: Final = 5_000
_CHANGE_WORK: Final = 10
_PERIOD_WORK: Final = 500


def remove(state: State, tenant: str) -> bool:
    """Remove as much as one command may, and erase the names in events. True if that was all."""
    schedules: dict[str, None] = {}  # `_delete_schedules` adds the names of those it deletes.
    costs = chain(
        _delete_schedules(state, tenant, schedules),
        _remove_weights(state, tenant),
        _reset_limits(state, tenant),
        _remove_statistics(state, tenant),
        _remove_uploads(state),
        _forget_unique_periods(state, tenant),
    )
    # The generators are lazy: this line does the removals, and stops when the budget is spent.
    is_all = all(work < WORK_MAX for work in accumulate(costs))
    without_names = partial(_without_names, tenant, schedules)
    state.ring = state.ring.rewritten(without_names)
    state.events[:] = map(without_names, state.events)
    return is_all


def _delete_schedules(state: State, tenant: str, deleted: dict[str, None]) -> Iterator[int]:
    schedules = state.of(Schedules)
    for schedule in [item for item in schedules if item.definition.spec.tenant == tenant]:
        delete(state, DeleteSchedule(schedule.name))
        deleted[schedule.name] = None
        yield _CHANGE_WORK


def _remove_weights(state: State, tenant: str) -> Iterator[int]:
    queues = state.tables.queues
    for queue in [queue for queue in queues if tenant in queue.tenant_weights]:
        others = tuple([pair for pair in queue.settings.tenant_weights if pair[0] != tenant])
        settings = queue.settings._replace(tenant_weights=others)
        changes.set_queue(state, SetQueue(queue.name, settings))
        yield _CHANGE_WORK


def _reset_limits(state: State, tenant: str) -> Iterator[int]:
    """End the tenant's pauses, and forget how much of its rates it has used."""
    for limit in state.flow.listing:
        if tenant in limit.pauses:
            pauses.resume_limit(state, ResumeLimit(limit.name, tenant))
            yield _CHANGE_WORK
    for limiter in [limiter for limiter in state.flow.timers if limiter.tenant == tenant]:
        limiter.free_from = limiter.line_until = 0
        usage.reopen(state, limiter)
        yield 1


def _remove_statistics(state: State, tenant: str) -> Iterator[int]:
    table, name = state.of(Statistics).tenants, tenant.encode()
    # A row begins with its key, whose second item is the tenant.
    table.open = {key: row for key, row in table.open.items() if key[1] != tenant}
    for periods in table.tiers:
        for at, period in enumerate(periods):
            rows = statistics.unpack(period.packed) if name in period.packed else []
            others = [row for row in rows if row[0][1] != tenant]
            if len(others) < len(rows):
                periods[at] = period._replace(packed=msgspec.msgpack.encode(others))
                yield _PERIOD_WORK


def _remove_uploads(state: State) -> Iterator[int]:
    """An upload has no tenant. But if it is the result of a task that has gone, nobody needs it."""
    for upload in list(state.of(Uploads)):
        if upload.result_of and state.task(upload.result_of) is None:
            uploads.remove(state, upload)
            yield _CHANGE_WORK


def _forget_unique_periods(state: State, tenant: str) -> Iterator[int]:
    """Forget the periods of unique tasks, which outlast the tasks.

    The scope of a period is a tenant only if its key has a queue.
    """
    periods = state.of(UniqueTasks)
    for period in [period for period in periods if period.scope == tenant and period.key[0]]:
        periods.forget(period)
        state.bytes_used -= sizes.KEY_BYTES
        yield 1


def _without_names(tenant: str, schedules: Container[str], event: Event) -> Event:
    if event.schedule is not None and event.schedule in schedules:
        detail = ERASED if event.detail and not event.task_id else event.detail
        return event._replace(schedule=ERASED, detail=detail)
    if event.kind in ("limit_paused", "limit_resumed"):
        return event._replace(detail=pauses.without_tenant(event.detail or "", tenant))
    return event
