"""Queries about limits, and their answers.

They follow the conventions in `state_machine/queries.py`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from quorate.cluster.state_machine.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.limit_registry import Limit
from quorate.cluster.state_machine.records.settings import LimitSettings
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import (
    Hides,
    no_queue,
)
from quorate.cluster.state_machine.state import State


class LimitView(NamedTuple):
    """A limit as it was when the query was answered."""

    name: str
    settings: LimitSettings
    in_use: int  # The units that running tasks use, added up over all tenants.


class LimitPage(NamedTuple):
    """A page of limits, sorted by name, and the cursor of the next page."""

    limits: tuple[LimitView, ...]
    next: str | None


@dataclass(frozen=True, slots=True)
class GetLimit(Query[LimitView | None]):
    """One limit by name."""

    name: str
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class ListLimits(Query[LimitPage]):
    """List the limits, sorted by name.

    The cursor is the name of the last limit on the previous page.
    """

    limit: int = 100
    cursor: str | None = None
    namespace: str = DEFAULT_NAMESPACE


@answers(GetLimit, scope=no_queue, hides=Hides.NOTHING)
def get(state: State, query: GetLimit) -> LimitView | None:
    """The limit, if it is set."""
    limit = state.flow.by_key.get((query.namespace, query.name))
    return None if limit is None else _view(limit)


@answers(ListLimits, scope=no_queue, hides=Hides.NOTHING)
def list_page(state: State, query: ListLimits) -> LimitPage:
    """A page of the limits."""
    found: list[LimitView] = []
    is_more = False
    for limit in state.flow.listing.after((query.namespace, query.cursor or "")):
        if limit.key[0] != query.namespace:
            break
        if len(found) == query.limit:
            is_more = True
            break
        found.append(_view(limit))
    return LimitPage(tuple(found), found[-1].name if is_more else None)


def _view(limit: Limit) -> LimitView:
    in_use = sum([limiter.used for limiter in limit.limiters.values()])
    return LimitView(limit.key[1], limit.settings, in_use)
