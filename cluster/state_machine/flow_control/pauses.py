"""Pauses of limits: no task starts under a limit until the time that a handler has asked for.

A pause of a per-tenant limit concerns one tenant. Pauses end in wall time, like the retry of the
task that began them. Running tasks go on.
"""

from __future__ import annotations

from typing import NamedTuple

from quorate.base.values.events import EVENT_ERROR_MAX
from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.base.values.rule_versions import PAUSES_FROM
from quorate.cluster.state_machine.commands import Noted, Refusal, Refused
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.event_history import ERASED
from quorate.cluster.state_machine.flow_control import usage
from quorate.cluster.state_machine.flow_control.commands import ResumeLimit, unknown_limit
from quorate.cluster.state_machine.parts import (
    Clock,
    Contents,
    Loading,
    Part,
    Row,
    Section,
    Timer,
    batches,
)
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.limit_registry import Limit, Limits, Pause
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import all_queues
from quorate.cluster.state_machine.state import State


class PauseSubject(NamedTuple):
    """The limit and the tenant in an event about a pause. Events store the text, so it is fixed."""

    name: str
    tenant: str | None

    def to_text(self) -> str:
        """The text for the event. The event may truncate it."""
        of_tenant = f" of the tenant {self.tenant}" if self.tenant else ""
        return f"limit {self.name}{of_tenant}"

    @staticmethod
    def from_text(text: str) -> PauseSubject:
        """The inverse of `to_text`. The name of a limit has no spaces."""
        return PauseSubject(text.split(" ")[1], text.partition(" of the tenant ")[2] or None)


def begin(state: State, task: Task, name: str, duration_ms: int, of_step: Limits) -> Refused | None:
    """Pause a limit that *task* or its step uses. A pause that lasts longer is not shortened."""
    spec = task.spec
    task_limits = dict(spec.limits + of_step)
    if name not in task_limits:
        used = ", ".join(task_limits) or "none"
        detail = f"task {task.id} cannot pause the limit {name}: its own limits are {used}"
        return Refused(Refusal.LIMIT_UNUSED, detail)
    limit = state.flow.by_key.get(name)
    if limit is None:
        return unknown_limit(name)

    tenant = spec.tenant if limit.settings.per_tenant else None
    until_ms = state.now.wall_ms + duration_ms
    earlier = limit.pauses.get(tenant)
    if until_ms <= (state.now.wall_ms if earlier is None else earlier.until_ms):
        return None
    if earlier is not None:
        _forget(state, earlier)
    pause = Pause(until_ms, name, tenant or "")
    state.bytes_used += pause_bytes(pause)
    _add(state, pause)
    state.emit_cluster_event("limit_paused", detail=PauseSubject(name, tenant).to_text())
    return None


@handles(
    ResumeLimit, code=40, since=PAUSES_FROM, traffic=UPKEEP, scope=all_queues, describe=all_fields
)
def resume_limit(state: State, command: ResumeLimit) -> Noted | Refused:
    """End pauses early, and lease the tasks that may start now."""
    limit = state.flow.by_key.get(command.name)
    if limit is None:
        return unknown_limit(command.name)
    ended = sorted(
        pause for tenant, pause in limit.pauses.items() if command.tenant in (None, tenant)
    )
    for pause in ended:
        # The turns that waiting functions were given lie after the pause, so they are dropped.
        limit.limiter(pause.tenant or None).line_until = 0
        _end(state, limit, pause)
    if ended:
        state.emit_cluster_event(
            "limit_resumed", detail=PauseSubject(command.name, command.tenant).to_text()
        )
    return Noted(is_news=bool(ended))


def drop_all(state: State, limit: Limit) -> None:
    """Remove the pauses of a limit whose limiters are no longer used."""
    for pause in limit.pauses.values():
        _forget(state, pause)


def without_tenant(text: str, tenant: str) -> str:
    """The text of an event about a pause, without the name *tenant*."""
    name = PauseSubject.from_text(text).name
    names_tenant = text == PauseSubject(name, tenant).to_text()[:EVENT_ERROR_MAX]
    return PauseSubject(name, ERASED).to_text() if names_tenant else text


def _next_ms(state: State) -> int | None:
    first = state.flow.pauses.first
    return None if first is None else first.until_ms


def _end_due(state: State) -> bool:
    first = state.flow.pauses.first
    if first is None or first.until_ms > state.now.wall_ms:
        return False
    _end(state, state.flow.by_key[first.name], first)
    state.emit_cluster_event(
        "limit_resumed", detail=PauseSubject(first.name, first.tenant).to_text()
    )
    return True


def _add(state: State, pause: Pause) -> None:
    limit = state.flow.by_key[pause.name]
    limit.pauses[pause.tenant or None] = pause
    state.flow.pauses.add(pause)
    _update_limiter(state, limit, pause.tenant or None, pause.until_ms)


def _end(state: State, limit: Limit, pause: Pause) -> None:
    del limit.pauses[pause.tenant or None]
    _forget(state, pause)
    _update_limiter(state, limit, pause.tenant or None, None)


def _forget(state: State, pause: Pause) -> None:
    state.flow.pauses.remove(pause)
    state.bytes_used -= pause_bytes(pause)


def _update_limiter(state: State, limit: Limit, tenant: str | None, until_ms: int | None) -> None:
    # A limiter that is not stored now gets the pause when `Limit.limiter` creates it.
    limiter = limit.limiters.get(tenant)
    if limiter is not None:
        limiter.paused_until_ms = until_ms
        usage.reopen(state, limiter)


def pause_bytes(pause: Pause) -> int:
    return sizes.PAUSE_BYTES + sizes.text_bytes(pause.tenant)


def _dump(state: State) -> Contents:
    return batches((until_ms, DEFAULT_NAMESPACE, *named) for until_ms, *named in state.flow.pauses)


def _load(loading: Loading, *rows: Row) -> None:
    for until_ms, _, name, tenant in rows:
        _add(loading.state, Pause(until_ms, name, tenant))


PAUSES = Part(
    records=None,
    sections=(Section("pauses", _dump, _load, is_before_tasks=True),),
    free=None,  # The part `LIMITS` replaces `State.flow`.
    timers=(Timer(Clock.WALL, _next_ms, _end_due),),
)
