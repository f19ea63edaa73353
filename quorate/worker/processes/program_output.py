"""Reads a program's standard output as its result, and its standard error as the task's log.

It keeps a bounded part of both. Threads read them, because Windows cannot poll a pipe.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import io
import os
import re
import threading
from collections.abc import Callable, Iterator
from typing import Any, Self

from quorate.cluster.constants import LARGE_BYTES_MAX
from quorate.protocol.wire.encoding import Format, Undecodable, decode
from quorate.worker.context import TaskLog

LINE_BYTES_MAX = 7_000  # A longer line is logged in parts, each of which `--keep-logs` keeps whole.
TAIL_BYTES_MAX = 2_000  # How much of the output's end becomes a part of an error.
_CHUNK_BYTES = 1 << 16
# The lines that follow an exception's message in PHP, Ruby, Java and Node.js.
_STACK_TRACE = re.compile(r"$|\s|#\d+ |Stack trace:$|Node\.js v\d")


class ProgramOutput:
    """The two pipes of one run. Create it on the event loop, with the run's context variables."""

    def __init__(self, log: TaskLog) -> None:
        self._log = log
        self._loop = asyncio.get_running_loop()
        self._readers: list[asyncio.Future[None]] = []  # Each is done when its pipe has been read.
        self._stdout_tail = self._stderr_tail = b""
        self._is_wanted = True
        self.result: Any = None  # Set once the standard output is closed.
        self.overflowed: asyncio.Future[str] = self._loop.create_future()  # Gives the error.

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_raised: object) -> None:
        self._is_wanted = False  # A process with its own session may go on writing.

    @contextlib.contextmanager
    def write_ends(self) -> Iterator[tuple[int, int]]:
        """Yield the program's standard output and standard error, and then close our copies."""
        with self._pipe(self._read_result) as stdout, self._pipe(self._read_log) as stderr:
            yield stdout, stderr

    async def is_closed_within(self, seconds: float | None) -> bool:
        """Wait until no process has the pipes open. There is no wait after an overflow."""
        closed = asyncio.gather(*map(asyncio.shield, self._readers))
        ends: tuple[asyncio.Future[Any], ...] = (closed, self.overflowed)
        done, _ = await asyncio.wait(ends, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        return bool(done)

    def explanation(self) -> str:
        """The end of the standard error, to continue a sentence about the program's failure.

        Errors are grouped by their first line, so the last line before any stack trace goes first.
        Some programs, such as PHP, write their errors to the standard output, which is used if
        there is nothing else.
        """
        tail = (self._stderr_tail.strip() or self._stdout_tail.strip()).decode(errors="replace")
        lines = tail.splitlines()
        last = next((line for line in reversed(lines) if not _STACK_TRACE.match(line)), "")
        return (f": {last.strip()}" if last else "") + (f"\n\n{tail}" if tail != last else "")

    @contextlib.contextmanager
    def _pipe(self, read: Callable[[io.BufferedReader], None]) -> Iterator[int]:
        read_end, write_end = os.pipe()
        ended = self._loop.create_future()
        self._readers.append(ended)

        def run() -> None:
            try:
                with os.fdopen(read_end, "rb") as pipe:
                    read(pipe)
            finally:
                self._on_loop(ended.set_result, None)

        try:
            variables = contextvars.copy_context()
            threading.Thread(target=variables.run, args=(run,), name="output", daemon=True).start()
            yield write_end
        finally:
            os.close(write_end)

    def _on_loop(self, callback: Callable[[Any], None], value: object) -> None:
        with contextlib.suppress(RuntimeError):  # The worker has ended.
            self._loop.call_soon_threadsafe(callback, value)

    def _read_result(self, pipe: io.BufferedReader) -> None:
        content = bytearray()
        while chunk := pipe.read1(_CHUNK_BYTES):
            content += chunk
            self._stdout_tail = bytes(content[-TAIL_BYTES_MAX:])
            if len(content) > LARGE_BYTES_MAX:
                limit = f"the limit of a result, which is {LARGE_BYTES_MAX:,} bytes"
                self._on_loop(self.overflowed.set_result, f"the standard output exceeds {limit}")
                return
        if self._is_wanted:
            self.result = _value_of(bytes(content))

    def _read_log(self, pipe: io.BufferedReader) -> None:
        while line := pipe.readline(LINE_BYTES_MAX):
            self._stderr_tail = (self._stderr_tail + line)[-TAIL_BYTES_MAX:]
            self._log.info("%s", line.rstrip(b"\r\n").decode(errors="replace"))


def _value_of(content: bytes) -> Any:
    """JSON if it parses, else text without its last line break, else bytes. None if empty."""
    with contextlib.suppress(Undecodable):
        return decode(content, Format.JSON)
    try:
        return content.decode().removesuffix("\n").removesuffix("\r") if content else None
    except UnicodeDecodeError:
        return content
