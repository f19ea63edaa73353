"""Run long work on a thread, and encode large responses there.

There is only one such thread, because threads share the interpreter. If eight threads parsed
untrusted input, the event loop would get a ninth of the time, and other requests would wait for
seconds.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import ParamSpec, TypeVar

from quorate.gateway.wire.encoding import Format, NotPacked, draft, pack

P = ParamSpec("P")
T = TypeVar("T")

_thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="gateway-aside")


async def aside(do: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run *do* on the thread, after earlier work, and return its result."""
    loop = asyncio.get_running_loop()
    return await loop.run_in_executor(_thread, lambda: do(*args, **kwargs))


INLINE_BYTES_MAX = 64 << 10  # Larger bodies are decoded and encoded on the thread.


async def written(value: object, format_: Format) -> bytes:
    """Encode *value*, which may contain stored payloads."""
    if format_ is Format.MSGPACK:
        try:
            return pack(value)
        except NotPacked:
            pass  # Converting the payloads may take long.
    body = draft(value, format_)
    if body.rewritten_bytes <= INLINE_BYTES_MAX:
        return body.filled()
    return await aside(body.filled)
