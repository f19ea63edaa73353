"""Planted bugs in the tools for incidents."""

from __future__ import annotations

from contextlib import ExitStack

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap
from quorate.cluster.state_machine.read_only.searches.causes import CachedShares
from quorate.cluster.state_machine.records.error_filters import ErrorFilter
from quorate.cluster.state_machine.tasks import running_now

PROFILE = "incidents"


@planted("variants-ignored", removes="an action takes only one status code", profile=PROFILE)
def _variants_ignored(stack: ExitStack) -> None:
    wrap(
        stack,
        ErrorFilter,
        "check",
        lambda check, own, task: check(own._replace(variant=None), task),
    )


@planted("error-groups-ignored", removes="an action takes only one group", profile=PROFILE)
def _error_groups_ignored(stack: ExitStack) -> None:
    wrap(
        stack, ErrorFilter, "check", lambda check, own, task: check(own._replace(group=None), task)
    )


@planted("backoffs-go-on", removes="a request ends a backoff", profile=PROFILE)
def _backoffs_go_on(stack: ExitStack) -> None:
    replace(stack, running_now, "end_backoff", constant(None))


@planted("deleted-failures-count", removes="the cache forgets a changed block", profile=PROFILE)
def _deleted_failures_count(stack: ExitStack) -> None:
    replace(stack, CachedShares, "forget", constant(None))
