"""Run long work on a thread.

There is only one such thread, because all threads compete for the GIL. If eight threads parsed
untrusted input, the event loop would get a ninth of the time, and other requests would wait for
seconds.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")

INLINE_BYTES_MAX = 64 << 10  # Larger bodies are decoded and encoded on the thread.

_thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="gateway-aside")


async def aside(do: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run *do* on the thread, after earlier work, and return its result."""
    loop = asyncio.get_running_loop()
    return await loop.run_in_executor(_thread, lambda: do(*args, **kwargs))
