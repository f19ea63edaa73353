"""Gives the event loop's default executor one more thread for each slot of a worker.

Otherwise runs that use `asyncio.to_thread` would spend their timeouts waiting for a few threads.
"""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

_OF_ASYNCIO = "asyncio"  # How asyncio names the threads of the pool that it makes by itself.


@contextmanager
def with_more_threads(count: int) -> Iterator[None]:
    """Allow the running loop's pool *count* more threads, unless the program has set its own."""
    loop = asyncio.get_running_loop()
    held = gc.get_referents(loop, vars(loop))  # uvloop has no attribute for its pool.
    pool = next((each for each in held if isinstance(each, ThreadPoolExecutor)), None)
    if pool is None:
        loop.set_default_executor(pool := ThreadPoolExecutor(thread_name_prefix=_OF_ASYNCIO))
    added = count if pool._thread_name_prefix == _OF_ASYNCIO else 0
    pool._max_workers += added
    try:
        yield
    finally:
        pool._max_workers -= added
