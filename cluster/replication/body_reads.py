"""Answers queries that need bodies from files or peers.

The state may change while bodies load. So the query is asked again after each load, and its answer
comes from one state: the current one. A loaded body cannot be outdated, because none ever changes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Protocol, TypeVar

from quorate.cluster.errors import BodyUnavailable
from quorate.cluster.state_machine.bodies import BodiesMissing
from quorate.cluster.state_machine.machine import NOTHING_LOADED, StateMachine
from quorate.cluster.state_machine.payloads import Stored
from quorate.cluster.state_machine.queries import Query

A = TypeVar("A")


class Load(Protocol):
    """Reads bodies from files or peers. It leaves out those that it cannot get."""

    async def __call__(
        self, bodies: tuple[Stored, ...], /, *, timeout_seconds: float
    ) -> dict[Stored, bytes]: ...


class BodyReads:
    """The state machine's answers, with the bodies of one node."""

    def __init__(self, machine: StateMachine, load: Load) -> None:
        self._machine = machine
        self._load = load

    async def answer(
        self,
        query: Query[A],
        timeout_seconds: float,
        loaded: Mapping[Stored, bytes] = NOTHING_LOADED,
    ) -> A:
        """Answer *query*. This waits only for bodies, and never after the answer.

        Raises:
            BodyUnavailable: the answer still needs a body that could not be loaded.
        """
        asked: frozenset[Stored] = frozenset()
        deadline = None
        while True:
            try:
                return self._machine.answer(query, loaded)
            except BodiesMissing as error:
                missing = error.bodies
            if lost := tuple([each for each in missing if each in asked]):
                raise BodyUnavailable(
                    f"body {lost[0].number} ({lost[0].size:,} bytes) could not be read from this "
                    f"node's disk or from another node within {timeout_seconds:g} s",
                    lost,
                )
            now = asyncio.get_running_loop().time()
            if deadline is None:
                deadline = now + timeout_seconds
            elif now > deadline:
                raise BodyUnavailable(f"reading bodies took longer than {timeout_seconds:g} s")
            asked = asked.union(missing)
            # Each load gets the whole time, so that no body counts as lost for lack of time.
            loaded = {**loaded, **await self._load(missing, timeout_seconds=timeout_seconds)}
