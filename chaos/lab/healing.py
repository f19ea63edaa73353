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

from quorate.chaos.lab.undo_journal import Left
from quorate.chaos.targets import leftovers, local

T = TypeVar("T")

SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)  # SIGHUP: the terminal was closed.


def run_to_the_end(main: Coroutine[Any, Any, T]) -> T:
    """Run *main*, and cancel it on any of `SIGNALS`, so that its `finally` blocks undo faults.

    A second signal ends the run at once, and the remaining faults are undone when Python exits.

    Raises:
        KeyboardInterrupt: a signal asked the run to end.
    """
    was_asked = False

    async def ended_by_signals() -> T:
        loop = asyncio.get_running_loop()
        running = asyncio.ensure_future(main)

        def ask() -> None:
            nonlocal was_asked
            if was_asked:
                raise KeyboardInterrupt
            was_asked = True
            running.cancel()

        for number in SIGNALS:
            loop.add_signal_handler(number, ask)
        try:
            return await running
        finally:
            for number in SIGNALS:
                loop.remove_signal_handler(number)

    try:
        return asyncio.run(ended_by_signals())
    except asyncio.CancelledError:
        if was_asked:
            raise KeyboardInterrupt from None
        raise


def heal(left: Left, *, is_going: bool) -> list[str]:
    """Undo the faults that a killed run left, and return a line for each.

    A cluster of local processes is always stopped, because the TCP relays between its nodes died
    with the killed run. A Docker cluster is removed only if *is_going* is set.

    Raises:
        Unsupported: the run used Docker, which is not available now. The journal is kept.
    """
    healers: dict[str, Callable[[Left], list[str]]] = {
        "local": local.heal,
        "docker": partial(leftovers.heal, is_going=is_going),
    }
    return healers[left.about["target"]](left)
