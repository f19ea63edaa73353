"""Runs queries that need *bodies*: large values that the state keeps in files, not in memory.

A body is loaded from this node's disk or from a peer, and the state may change meanwhile. So the
query runs again after each load, and its result reflects only the current state. A loaded body
cannot be outdated, because bodies never change.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection
from typing import Protocol, TypeVar

from quorate.base.errors import BodyUnavailable
from quorate.base.values.payloads import Stored
from quorate.cluster.state_machine.bodies import BodiesMissing
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.queries import Query

logger = logging.getLogger(__name__)

A = TypeVar("A")

LOADS_MAX = 10  # For one query. Five are enough unless the state changes.


class Load(Protocol):
    """Reads bodies from files or peers. The result omits the bodies that cannot be read."""

    async def __call__(
        self, bodies: tuple[Stored, ...], /, *, timeout_seconds: float
    ) -> dict[Stored, bytes]: ...


class BodyReads:
    """Runs queries on one node's state machine, and loads the bodies that they need."""

    def __init__(
        self,
        machine: StateMachine,
        load: Load,
        lost: Callable[[], Collection[Stored]],
        check: Callable[[], None] = lambda: None,
    ) -> None:
        self._check = check  # Raises if the state must not be read.
        self._machine = machine
        self._load = load
        self.lost = lost  # The bodies that no member has.

    async def answer(self, query: Query[A], timeout_seconds: float) -> A:
        """Return the result of *query*. This waits only for bodies, never after the last run.

        Raises:
            BodyUnavailable: the query still needs a body that could not be loaded, or it needs
                other bodies after every load.
        """
        self._check()
        try:
            return self._machine.answer(query)
        except BodiesMissing as error:
            missing = error
        unread: set[Stored] = set()  # The bodies that a load has failed to get.
        skipped: dict[Stored, bytes] = {}  # Unread bodies that the query gets as empty instead.
        cache = self._machine.state.search_cache
        loads = 0
        while loads < LOADS_MAX:
            additions = cache.additions
            loaded = await self._load(missing.bodies, timeout_seconds=timeout_seconds)
            self._check()
            failed = [body for body in missing.bodies if body not in loaded]
            unread.update(failed)
            if query.skips_lost_bodies:
                # Skip a part of the archive only if it is lost: it may hold hundreds of tasks.
                awaited = {body for body in missing.of_archive if body not in self.lost()}
                skipped |= {body: b"" for body in failed if body not in awaited}
            try:
                result = self._machine.answer(query, {**skipped, **missing.found, **loaded})
            except BodiesMissing as error:
                missing = error
            else:
                if skipped:
                    logger.warning("a list or search skips %d unreadable bodies", len(skipped))
                return result
            if unavailable := tuple([body for body in missing.bodies if body in unread]):
                first = unavailable[0]
                raise BodyUnavailable(
                    f"body {first.number} ({first.size:,} bytes) could not be read from "
                    f"this node's disk, or from another node within {timeout_seconds:g} s",
                    unavailable,
                )
            # A load does not count if the search cache grew: a search then needs further blocks.
            if cache.additions == additions:
                loads += 1
        raise BodyUnavailable(f"the bodies changed {LOADS_MAX} times while they were read")
