"""Run long work on a thread.

There is only one such thread, because all threads compete for the GIL. If eight threads parsed
untrusted input, the event loop would get a ninth of the time, and other requests would wait for
seconds.
"""

from __future__ import annotations

import asyncio
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from typing import ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")

INLINE_BYTES_MAX = 64 << 10  # Larger bodies are decoded and encoded on the thread.

_thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="gateway-offload")


async def run_on_thread(do: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run *do* on the thread, after earlier work and in this context, and return its result."""

    def run() -> T:
        try:
            return do(*args, **kwargs)
        except Exception as error:
            _free_locals(error)
            raise

    return await asyncio.get_running_loop().run_in_executor(_thread, copy_context().run, run)


def free_gradually(body: object, error: BaseException | None = None) -> None:
    """Empty a *body* that was refused with *error*, and free its values one by one.

    Freeing two million lists at once would keep the GIL for 50 ms.
    """
    _free_locals(error)
    if not isinstance(body, dict | list):
        return
    values = [body.copy()]
    body.clear()
    while values:
        value = values.pop()
        if type(value) is dict:
            values += value.values()
        elif type(value) is list:
            values += value


def _free_locals(error: BaseException | None) -> None:
    """Free what the frames of *error* hold, such as the million values of a refused body.

    Otherwise a reference cycle would keep it until the event loop collects garbage.
    """
    while error is not None:
        traceback.clear_frames(error.__traceback__)
        error = error.__context__
