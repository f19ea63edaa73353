"""Reads a program's standard output for its result, and its standard error as the task's log.

It keeps a bounded part of both. Threads read them, because Windows cannot poll a pipe.
"""

from __future__ import annotations

import asyncio
import codecs
import contextlib
import contextvars
import os
import threading
from collections.abc import Callable, Iterator
from typing import Self

from quorate.base.system.children import has_input
from quorate.base.system.clocks import monotonic_seconds
from quorate.base.values.constants import LARGE_BYTES_MAX
from quorate.conversion.scrubbing import scrubbed
from quorate.worker.context import Context

RECORD_CHARACTERS_MAX = 7_000  # A longer line is logged in parts, which `--keep-logs` keeps whole.
SINGLE_LINES_MAX = 200  # In one second. Further lines share records, because those are costly.
EXCERPT_CHARACTERS = 4_000  # How much of each end of the output becomes a part of an error.
PROGRESS_SECONDS = 5.0
_EXCERPT_BYTES = 4 * EXCERPT_CHARACTERS + 4
_CHUNK_BYTES = 1 << 20  # One read empties a pipe.
_FEW_BYTES = 1 << 14
_GATHER_SECONDS = 0.01
_POLL_SECONDS = 0.2


class ProgramOutput:
    """The two pipes of one run. Create it on the event loop, with the run's context variables."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._loop = asyncio.get_running_loop()
        self._readers: list[asyncio.Future[None]] = []  # Each is done when its pipe has been read.
        self._is_ending = threading.Event()
        self._stdout, self._stderr = _Excerpt(), _Excerpt()
        self._log = _Log(context)
        self._reported_at = monotonic_seconds()
        self.content: bytearray | None = bytearray()  # The standard output, unless it is too large.

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_raised: object) -> None:
        self._is_ending.set()
        self.content = None

    @contextlib.contextmanager
    def write_ends(self) -> Iterator[tuple[int, int]]:
        """Yield the program's standard output and standard error, and then close our copies."""
        with self._pipe(self._take_result) as stdout, self._pipe(self._take_log) as stderr:
            yield stdout, stderr

    async def is_closed_within(self, seconds: float | None) -> bool:
        """Wait until no process has the pipes open, and all has been read."""
        if reading := [reader for reader in self._readers if not reader.done()]:
            await asyncio.wait(reading, timeout=seconds)
        return all(reader.done() for reader in self._readers)

    async def finish(self, seconds: float | None = None) -> None:
        """Read what has been written so far. What a detached process writes later is dropped."""
        self._is_ending.set()
        await self.is_closed_within(seconds)

    def explanation(self) -> str:
        """Both ends of the standard error, to continue a sentence about the program's failure.

        Errors are grouped by their first line, which gets the text only if that is a single line.
        Some programs, such as PHP, write their errors to the standard output, which is used if
        there is nothing else.
        """
        text = self._stderr.text() or self._stdout.text()
        return text and (f"\n\n{text}" if "\n" in text else f": {text}")

    @contextlib.contextmanager
    def _pipe(self, take: Callable[[bytes], None]) -> Iterator[int]:
        read_end, write_end = os.pipe()
        ended = self._loop.create_future()
        self._readers.append(ended)

        def run() -> None:
            with os.fdopen(read_end, "rb", buffering=0) as pipe:
                try:
                    self._read(read_end, take)
                finally:
                    with contextlib.suppress(RuntimeError):  # The worker has ended.
                        self._loop.call_soon_threadsafe(ended.set_result, None)
                while pipe.read(_FEW_BYTES):  # A closed pipe would kill a detached process.
                    pass

        try:
            variables = contextvars.copy_context()
            threading.Thread(target=variables.run, args=(run,), name="output", daemon=True).start()
            yield write_end
        finally:
            os.close(write_end)

    def _read(self, pipe: int, take: Callable[[bytes], None]) -> None:
        """Pass the chunks of *pipe* to *take*, and an empty one at the end."""
        is_last = False
        while not is_last:
            is_last = self._is_ending.is_set()
            if has_input(pipe, 0 if is_last else _POLL_SECONDS):
                if not (chunk := os.read(pipe, _CHUNK_BYTES)):
                    break
                take(chunk)
                self._report_progress()
        take(b"")

    def _report_progress(self) -> None:
        now = monotonic_seconds()
        if now >= self._reported_at + PROGRESS_SECONDS and not self._is_ending.is_set():
            self._reported_at = now
            self._context.progress({"output_bytes": self._stdout.size + self._stderr.size})

    def _take_result(self, chunk: bytes) -> None:
        self._stdout.add(chunk)
        if self._stdout.size > LARGE_BYTES_MAX:
            self.content = None
        elif (content := self.content) is not None:
            content += chunk

    def _take_log(self, chunk: bytes) -> None:
        self._stderr.add(chunk)
        self._log.add(chunk)
        if self._log.is_flooded and 0 < len(chunk) < _FEW_BYTES:
            self._is_ending.wait(_GATHER_SECONDS)  # Let lines gather in the pipe.


class _Excerpt:
    """The beginning and the end of a stream."""

    def __init__(self) -> None:
        self.size = 0
        self._head = self._tail = b""

    def add(self, chunk: bytes) -> None:
        self.size += len(chunk)
        room = _EXCERPT_BYTES - len(self._head)
        self._head += chunk[:room]
        self._tail = (self._tail + chunk[room:])[-_EXCERPT_BYTES:]

    def text(self) -> str:
        """It is scrubbed before it is shortened, and is cut between lines if possible."""
        text = scrubbed((self._head + self._tail).decode(errors="replace")).strip()
        if len(text) <= 2 * EXCERPT_CHARACTERS:
            return text
        head, tail = text[:EXCERPT_CHARACTERS], text[-EXCERPT_CHARACTERS:]
        half = EXCERPT_CHARACTERS // 2
        if (end := head.rfind("\n", half)) >= 0:
            head = head[:end]
        tail = tail[tail.find("\n", 0, half) + 1 :]
        return f"{head}\n…\n{tail}"


class _Log:
    """Turns chunks into records of the task's log."""

    def __init__(self, context: Context) -> None:
        self._log = context.log
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._rest = ""  # A line that has not ended yet.
        self._records = 0  # Since `_counted_from`.
        self._counted_from = monotonic_seconds()

    @property
    def is_flooded(self) -> bool:
        return self._records >= SINGLE_LINES_MAX

    def add(self, chunk: bytes) -> None:
        """Log the lines that have ended. An empty *chunk* ends the last one."""
        if (now := monotonic_seconds()) >= self._counted_from + 1:
            self._records, self._counted_from = 0, now
        text, start = self._rest + self._decoder.decode(chunk, final=not chunk), 0
        while start < len(text):
            limit = start + RECORD_CHARACTERS_MAX
            end = (text.rfind if self.is_flooded else text.find)("\n", start, limit) + 1
            if not end and limit < len(text):  # Cut between words, so that secrets stay whole.
                end = text.rfind(" ", start, limit) + 1 or limit
            if not end and chunk:
                break
            end = end or len(text)
            self._records += 1
            self._log.info("%s", text[start:end].rstrip("\r\n"))
            start = end
        self._rest = text[start:]
