"""The clients of the full-load benchmark. They run in one process, controlled over stdin.

Each client has one connection, and submits its next task as soon as it gets a response. If the node
asks the client to wait, the client waits first. Additional clients, the slow readers, request large
responses and deliberately read them very slowly.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections import Counter
from typing import Any
from urllib.parse import urlsplit

import uvloop

from benchmarks.control import serve, settings

DATA = "x" * 200
PAUSE_SECONDS = 1.0  # The pause before a client connects again.
ANSWER_SECONDS = 30.0
SLOW_BYTES = 200  # How many bytes a slow reader reads every second.
SLOW_PATHS = ("/events", "/tasks?limit=1000")

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Clients:
    """All clients of this process, and the answers that they got since the last report."""

    def __init__(self, urls: list[str], *, clients: int, slow_readers: int) -> None:
        self._urls = urls
        self._answers: Counter[str] = Counter()
        self._acknowledged_at = time.monotonic()
        self._longest_silence = 0.0
        self._is_over = False
        self._tasks = [asyncio.create_task(self._submit(number)) for number in range(clients)]
        self._readers = [asyncio.create_task(self._read(n)) for n in range(slow_readers)]

    async def report(self) -> dict[str, Any]:
        """Return response counts by status, and the longest gap between accepted submissions."""
        answers, self._answers = self._answers, Counter()
        silence = max(self._longest_silence, time.monotonic() - self._acknowledged_at)
        self._longest_silence = 0.0
        return {"answers": dict(answers), "silence_seconds": silence}

    async def stop(self) -> dict[str, Any]:
        """Wait for each client to finish its current request, then return the final report."""
        self._is_over = True
        for reader in self._readers:
            reader.cancel()
        await asyncio.gather(*self._tasks, *self._readers, return_exceptions=True)
        return await self.report()

    async def _submit(self, number: int) -> None:
        while not self._is_over:
            url = self._urls[number % len(self._urls)]
            try:
                streams = await _connect(url)
                try:
                    while not self._is_over:
                        async with asyncio.timeout(ANSWER_SECONDS):
                            status, wait_seconds = await _post(*streams, url)
                        self._count(status)
                        await asyncio.sleep(wait_seconds)
                finally:
                    streams[1].close()
            except (OSError, EOFError, TimeoutError) as error:
                self._count(type(error).__name__)
                await asyncio.sleep(PAUSE_SECONDS)
                number += 1  # Try the next node.

    async def _read(self, number: int) -> None:
        """Repeatedly request a large response, and read it slowly."""
        url = self._urls[number % len(self._urls)]
        path = SLOW_PATHS[number % len(SLOW_PATHS)]
        while True:
            try:
                reader, writer = await _connect(url)
                try:
                    writer.write(f"GET {path} HTTP/1.1\r\nHost: slow\r\n\r\n".encode())
                    while await reader.read(SLOW_BYTES):  # noqa: ASYNC110 - reads slowly.
                        await asyncio.sleep(1)
                finally:
                    writer.close()
            except OSError:
                pass
            await asyncio.sleep(PAUSE_SECONDS)

    def _count(self, answer: str) -> None:
        self._answers[answer] += 1
        if answer == "201":
            now = time.monotonic()
            self._longest_silence = max(self._longest_silence, now - self._acknowledged_at)
            self._acknowledged_at = now


async def _connect(url: str) -> Streams:
    parts = urlsplit(url)
    # The buffer is small, so that unread data stays in the node.
    return await asyncio.open_connection(parts.hostname, parts.port, limit=4096)


async def _post(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, url: str
) -> tuple[str, float]:
    """Submit a task. Returns the status, and how many seconds the node asks the client to wait."""
    body = json.dumps({"type": "echo", "data": DATA})
    head = f"POST /tasks HTTP/1.1\r\nHost: {urlsplit(url).netloc}\r\n"
    head += f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
    writer.write(f"{head}{body}".encode())
    answer = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
    length = int(answer.partition("content-length:")[2].split("\r\n")[0])
    await reader.readexactly(length)
    retry_after = answer.partition("retry-after:")[2].split("\r\n")[0].strip()
    return answer.split()[1], float(retry_after or 0)


async def main() -> None:
    """Submit tasks until the parent process stops this one."""
    clients = Clients(**settings())
    await serve({"report": clients.report, "stop": clients.stop})


if __name__ == "__main__":
    uvloop.run(main())
