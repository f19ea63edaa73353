"""Planted bugs in the rules for many workers and limits: rounds of heartbeats, bundles, lines."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.replication import idle_heartbeats
from quorate.cluster.replication.idle_heartbeats import IdleHeartbeats
from quorate.cluster.state_machine.flow_control import lines
from quorate.cluster.state_machine.model import by_sort_key
from quorate.cluster.state_machine.records.ready import precedence
from quorate.cluster.state_machine.records.ready.sub_queues import Bundle
from quorate.cluster.state_machine.scheduling.agenda import Agenda

PROFILE = "crowded"


@planted("late-heartbeats-wait", removes="only punctual heartbeats wait", profile=PROFILE)
def _late_heartbeats_wait(stack: ExitStack) -> None:
    replace(stack, IdleHeartbeats, "_is_punctual", constant(True))


@planted("news-wait", removes="only heartbeats without news wait", profile=PROFILE)
def _changed_heartbeats_wait(stack: ExitStack) -> None:
    replace(stack, IdleHeartbeats, "_has_changes", constant(False))


@planted("rounds-too-long", removes="short leases have short rounds", profile=PROFILE)
def _rounds_too_long(stack: ExitStack) -> None:
    replace(stack, idle_heartbeats, "ROUNDS_PER_INTERVAL", lambda _: 1)


@planted("old-lease-lists", removes="a heartbeat that has waited lists no leases", profile=PROFILE)
def _old_lease_lists(stack: ExitStack) -> None:
    replace(stack, idle_heartbeats, "replace", lambda _: lambda heartbeat, **_fields: heartbeat)


@planted("bundles-unlimited", removes="a bundle waits for its common limits", profile=PROFILE)
def _bundles_unlimited(stack: ExitStack) -> None:
    def next_sort_key(self: Bundle) -> int | None:
        first = self.in_order.first
        return None if first is None or self.is_yielding else first.sort_key

    replace(stack, Bundle, "next_sort_key", lambda _: next_sort_key)


@planted("turns-per-worker", removes="tenants take turns at a shared limit", profile=PROFILE)
def _turns_per_worker(stack: ExitStack) -> None:
    """Let the oldest task go first, unless its competitor waits for the same workers."""

    def make(original: Any) -> Any:
        return lambda self, item, order, _subject: original(self, item, order, item)

    replace(stack, Agenda, "_put", make)
    replace(stack, precedence, "first_of", lambda _: partial(min, key=by_sort_key))
    replace(stack, lines, "LINE_MIN", lambda _: 1_000)


@planted("queues-by-age", removes="a worker's queues take turns if it asks", profile=PROFILE)
def _queues_by_age(stack: ExitStack) -> None:
    replace(stack, precedence, "_round_robin_order", lambda _: by_sort_key)
