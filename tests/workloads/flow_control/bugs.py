"""Planted bugs in limits, keys, tenants and unique tasks."""

from __future__ import annotations

from contextlib import ExitStack
from types import SimpleNamespace

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.chaos.simulation.bugs.patching import constant, planted, replace, replace_command
from quorate.cluster.state_machine.commands import Noted
from quorate.cluster.state_machine.flow_control import changes, saver_search, usage
from quorate.cluster.state_machine.idempotency import idempotency_keys
from quorate.cluster.state_machine.records import keys
from quorate.cluster.state_machine.records.limit_registry import FlowControl
from quorate.cluster.state_machine.records.limiters import Limiter
from quorate.cluster.state_machine.records.turns import Tenant
from quorate.cluster.state_machine.tasks import overruns
from quorate.cluster.state_machine.tasks.commands import SetKeyRetention
from quorate.cluster.state_machine.unique import duplicates
from tests.workloads.skipped_sections import skip_sections

PROFILE = "limited"


@planted("limits-exceeded", removes="no more tasks run than a limit allows", profile=PROFILE)
def _limits_exceeded(stack: ExitStack) -> None:
    replace(stack, Limiter, "has_capacity", constant(True))


@planted("missing-limits-ignored", "a task waits for a limit that does not exist", profile=PROFILE)
def _missing_limits_ignored(stack: ExitStack) -> None:
    replace(stack, FlowControl, "missing_of", constant([]))


@planted("named-limits-deleted", removes="a limit stays while tasks name it", profile=PROFILE)
def _named_limits_deleted(stack: ExitStack) -> None:
    replace(stack, changes, "_is_named", constant(False))


@planted("rates-exceeded", removes="no more tasks start than a rate allows", profile=PROFILE)
def _rates_exceeded(stack: ExitStack) -> None:
    replace(stack, Limiter, "opens_ms", constant(0))


@planted(
    "places-not-given-back",
    removes="a task that has ended uses no units of a limit",
    profile=PROFILE,
)
def _places_not_given_back(stack: ExitStack) -> None:
    replace(stack, usage, "give", constant(None))


@planted("units-not-saved", removes="freed units are saved for the first in line", profile=PROFILE)
def _units_not_saved(stack: ExitStack) -> None:
    replace(stack, saver_search, "saving_against", constant(None))


@planted(
    "units-freed-at-timeout", removes="a run that has timed out keeps its units", profile=PROFILE
)
def _units_freed_at_timeout(stack: ExitStack) -> None:
    uncounted = SimpleNamespace(count=lambda *_args: None, give=lambda *_args: None)
    replace(stack, overruns, "usage", lambda _original: uncounted)


@planted("keys-out-of-order", removes="tasks with the same key run in order", profile=PROFILE)
def _keys_out_of_order(stack: ExitStack) -> None:
    replace(stack, keys, "_arrival", lambda original: lambda task: -original(task))


@planted("tenants-flooded", removes="the tenants of a queue take turns", profile=PROFILE)
def _tenants_flooded(stack: ExitStack) -> None:
    replace(stack, Tenant, "set", lambda original: lambda self, *_counters: original(self, 0, 0))


@planted("unique-tasks-repeated", removes="a unique task is submitted once", profile=PROFILE)
def _unique_tasks_repeated(stack: ExitStack) -> None:
    replace(stack, duplicates, "find_equal", constant(None))


@planted(
    "tenants-deduplicated", removes="tasks of different tenants are no duplicates", profile=PROFILE
)
def _tenants_deduplicated(stack: ExitStack) -> None:
    replace(stack, duplicates, "stored_scope", constant(None))


@planted(
    "unique-keys-shared", removes="a unique key counts within one type and tenant", profile=PROFILE
)
def _unique_keys_shared(stack: ExitStack) -> None:
    replace(stack, duplicates, "is_scoped", constant(False))


@planted("next-runs-dropped", removes="a unique task can submit its next run", profile=PROFILE)
def _next_runs_dropped(stack: ExitStack) -> None:
    replace(stack, duplicates, "is_next_run", constant(False))


@planted("next-pages-dropped", removes="a unique task can submit its next run", profile=PROFILE)
def _next_pages_dropped(stack: ExitStack) -> None:
    replace(stack, duplicates, "NEXT_PAGES_FROM", lambda _original: NEWEST_VERSION + 1)


@planted(
    "periods-outlive-tasks",
    removes="a cancelled or deleted task has no duplicates",
    profile=PROFILE,
)
def _periods_outlive_tasks(stack: ExitStack) -> None:
    replace(stack, duplicates, "task_removed", constant(None))
    replace(stack, duplicates, "_is_cancelled", constant(False))


@planted("hidden-names-match", removes="names match only in visible queues", profile=PROFILE)
def _hidden_names_match(stack: ExitStack) -> None:
    for module in (duplicates, idempotency_keys):
        replace(stack, module, "matches", constant(True))


@planted("keys-kept-too-long", removes="a key matches only while it is kept", profile=PROFILE)
def _keys_kept_too_long(stack: ExitStack) -> None:
    replace_command(stack, SetKeyRetention, constant(Noted(is_news=False)))


@planted("limits-lost-in-snapshots", removes="a snapshot holds the limits", profile=PROFILE)
def _limits_lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "limits")
