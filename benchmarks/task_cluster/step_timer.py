"""Run `quorate`, and report each long step of its event loop.

A step is one callback that the loop runs. Each line of the output gives the wall time at which the
step ended, and the step's processor time in milliseconds. Only asyncio's own loop can be measured,
not uvloop.
"""

from __future__ import annotations

import asyncio
import sys
import time

LONG_MS = 5.0
MARK = "step of the loop:"

sys.modules["uvloop"] = None  # type: ignore[assignment] # Hides uvloop from `find_spec`.
_run = asyncio.events.Handle._run


def _timed(handle: asyncio.events.Handle) -> None:
    start = time.thread_time()
    _run(handle)
    took_ms = (time.thread_time() - start) * 1e3
    if took_ms > LONG_MS:
        print(f"{MARK} {time.time():.3f} {took_ms:.1f} {_name(handle)}", flush=True)


def _name(handle: asyncio.events.Handle) -> str:
    """What the step called: a task's coroutine, or a callback."""
    task = getattr(handle._callback, "__self__", None)
    if isinstance(task, asyncio.Task):
        return task.get_coro().__qualname__
    return str(handle)


if __name__ == "__main__":
    from quorate.cli.main import main

    asyncio.events.Handle._run = _timed  # type: ignore[method-assign]
    main()
