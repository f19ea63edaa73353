"""Records from which tenant a task is derived, so that it is found and deleted with that tenant.

Scheduling, limits, statistics and `unique` without a `unique_key` must not read it.

A task without a tenant gets that of its parent, or else that of its `origin`, or else the only
tenant among its dependencies. `Extras.origin_tenant` keeps it, because those tasks may be removed
first. The origin may even be gone before the submission, so a submission can name the tenant too.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorate.base.values.new_task import Extras, NewTask, with_origin_tenant
from quorate.base.values.rule_versions import ERASING_FROM, OWN_QUEUES_FROM
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.records.tasks import Task, tenant_of
from quorate.cluster.state_machine.state import State

# It names no tenant, because steps and events keep this text.
BEING_ERASED: Final = Refused(Refusal.TENANT_ERASING, "the task's tenant is being erased")


def recorded(
    state: State, new_tasks: tuple[NewTask, ...], visible: Patterns = None
) -> tuple[NewTask, ...]:
    """*new_tasks*, with the `origin_tenant` of each task that is derived from a *visible* one."""
    # This loop only looks for one derived task. Most submissions have none, and are not copied.
    for new in new_tasks:
        extras = new.extras
        if extras is not None and (extras.origin or extras.parent or extras.depends_on):
            if state.machine_version < ERASING_FROM:
                return new_tasks
            hides = state.machine_version >= OWN_QUEUES_FROM
            return _recorded(state, new_tasks, visible if hides else None)
    return new_tasks


def is_being_erased(state: State, task: Task | NewTask) -> bool:
    """Whether an unfinished erasure concerns *task*."""
    return tenant_of(task) in state.of(Maintenance).erasing.values()


def refusal(state: State, new_tasks: Sequence[NewTask]) -> Refused | None:
    """Refuse tasks that would keep an erasure from ending."""
    return BEING_ERASED if any(is_being_erased(state, new) for new in new_tasks) else None


def _recorded(
    state: State, new_tasks: tuple[NewTask, ...], visible: Patterns
) -> tuple[NewTask, ...]:
    known: dict[str, str | None] = {}  # The tenant of each task that was looked up or came earlier.
    changed = []
    for submitted in new_tasks:
        new, extras = submitted, submitted.extras
        if extras is not None and tenant_of(new) is None:
            tenant = _inherited(state, extras, known, visible)
            if tenant is not None:
                new = new._replace(extras=with_origin_tenant(extras, tenant))
        known[new.id] = tenant_of(new)
        changed.append(new)
    return tuple(changed)


def _inherited(
    state: State, extras: Extras, known: dict[str, str | None], visible: Patterns
) -> str | None:
    source = extras.parent or extras.origin
    tenant = None if source is None else _tenant(state, source, known, visible)
    if tenant is not None or not extras.depends_on:
        return tenant
    tenants = dict.fromkeys([_tenant(state, id_, known, visible) for id_ in extras.depends_on])
    tenants.pop(None, None)
    return next(iter(tenants)) if len(tenants) == 1 else None


def _tenant(
    state: State, task_id: str, known: dict[str, str | None], visible: Patterns
) -> str | None:
    if task_id not in known:
        task = lookups.known_task(state, task_id)
        if task is None:
            known[task_id] = _of_overrun(state, task_id, visible)
        else:
            known[task_id] = tenant_of(task) if matches(visible, task.spec.queue) else None
    return known[task_id]


def _of_overrun(state: State, task_id: str, visible: Patterns) -> str | None:
    """The tenant of a task that was cancelled and deleted, but whose handler still submits."""
    for overrun in state.flow.overruns.by_deadline:
        if overrun.task_id == task_id and matches(visible, overrun.spec.queue):
            return overrun.tenant
    return None
