"""Make sure that faults are undone.

A run that is asked to stop undoes its own faults. If a run is killed, `heal` later reads the run's
undo journal and undoes the faults listed there.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, TypeVar

from quorate.chaos.lab.undo_journal import JournalState
from quorate.chaos.targets import leftovers, local

T = TypeVar("T")

SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)  # SIGHUP: the terminal was closed.


def run_to_the_end(main: Coroutine[Any, Any, T]) -> T:
    """Run *main*, and cancel it on any of `SIGNALS`, so that its `finally` blocks undo faults.

    A second signal ends the run at once, and the remaining faults are undone when Python exits.

    Raises:
        KeyboardInterrupt: a signal asked the run to end.
    """
    was_signalled = False

    async def run_with_handlers() -> T:
        loop = asyncio.get_running_loop()
        running = asyncio.ensure_future(main)

        def on_signal() -> None:
            nonlocal was_signalled
            if was_signalled:
                raise KeyboardInterrupt
            was_signalled = True
            running.cancel()

        for number in SIGNALS:
            loop.add_signal_handler(number, on_signal)
        try:
            return await running
        finally:
            for number in SIGNALS:
                loop.remove_signal_handler(number)

    try:
        return asyncio.run(run_with_handlers())
    except asyncio.CancelledError:
        if was_signalled:
            raise KeyboardInterrupt from None
        raise


def heal(state: JournalState, *, removes_containers: bool) -> list[str]:
    """Undo the faults that a killed run left, and return a line for each.

    A cluster of local processes is always stopped, because the TCP relays between its nodes died
    with the killed run. A Docker cluster is removed only if *removes_containers* is set.

    Raises:
        Unsupported: the run used Docker, which is not available now. The journal is kept.
    """
    healers: dict[str, Callable[[JournalState], list[str]]] = {
        "local": local.heal,
        "docker": partial(leftovers.heal, removes_containers=removes_containers),
    }
    return healers[state.about["target"]](state)
