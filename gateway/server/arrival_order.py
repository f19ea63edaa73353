"""Keeps requests in the order of their arrival, although the first ones must wait for something."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable


class ArrivalOrder:
    """While `waiting` is not 0, each new request must call `wait` too, or it would overtake."""

    def __init__(self) -> None:
        self.waiting = 0  # The callers that are inside `wait`.
        self._preparing = 0  # Those of them whose preparation has not ended.
        # One future for each caller, in order. All are resolved when no preparation is running.
        self._turns: dict[asyncio.Future[None], None] = {}

    async def wait(self, preparation: Awaitable[None] | None) -> None:
        """Return after *preparation*, and after the earlier callers.

        Unlike under a lock, preparations run side by side, so each fails within its own time limit.
        """
        loop = asyncio.get_running_loop()
        turn = loop.create_future()
        self._turns[turn] = None
        self.waiting += 1
        self._preparing += 1
        try:
            try:
                if preparation is not None:
                    await preparation
            finally:
                self._preparing -= 1
                loop.call_soon(self._release)
            await turn
        finally:
            self.waiting -= 1
            self._turns.pop(turn, None)

    def _release(self) -> None:
        if not self._preparing:
            turns, self._turns = self._turns, {}
            for turn in turns:
                if not turn.done():
                    turn.set_result(None)
