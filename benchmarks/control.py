"""Lets a benchmark control its child processes with lines of JSON over their stdin and stdout.

A request is `{"id": …, "op": …, …}`; its response is `{"id": …, "result": …}` or
`{"id": …, "error": …}`. Requests run concurrently and may be answered in any order. Other output of
a process goes to stderr. Parent and child both take timestamps from CLOCK_MONOTONIC, which all
processes of a host share.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import sys
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Self

from quorate.runtime.child_process import PARENT_VARIABLE, hold_on_to_parent

LINE_BYTES_MAX = 1024 * 1024

Operation = Callable[..., Awaitable[Any]]


class OperationFailed(Exception):
    """The operation failed in the controlled process. The message is that process's error."""


class ProcessGone(Exception):
    """The process ended before it responded."""


class Process:
    """A child process that answers requests."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process
        self._numbers = itertools.count(1)
        self._waiting: dict[int, asyncio.Future[Any]] = {}
        self._reader = asyncio.create_task(self._read())

    @classmethod
    async def start(
        cls,
        script: Path,
        settings: Mapping[str, Any],
        python: Path | str = sys.executable,
        variables: Mapping[str, str] | None = None,
    ) -> Self:
        """Run *script*; the settings are passed as JSON in its only argument."""
        process = await asyncio.create_subprocess_exec(
            python,
            str(script),
            json.dumps(settings),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            limit=LINE_BYTES_MAX,
            start_new_session=True,
            env={**os.environ, **(variables or {}), PARENT_VARIABLE: str(os.getpid())},
        )
        return cls(process)

    @property
    def pid(self) -> int:
        """The process id."""
        return self._process.pid

    async def ask(self, op: str, **arguments: Any) -> Any:
        """Run the operation *op* in the process and return its result.

        Raises:
            OperationFailed: the operation failed.
            ProcessGone: the process ended before it responded.
        """
        if self._reader.done():
            raise ProcessGone(f"process {self.pid} has ended")
        number = next(self._numbers)
        future = self._waiting[number] = asyncio.get_running_loop().create_future()
        assert self._process.stdin is not None
        line = json.dumps({"id": number, "op": op, **arguments})
        self._process.stdin.write(line.encode() + b"\n")
        try:
            return await future
        finally:
            self._waiting.pop(number, None)

    async def kill(self) -> None:
        """Kill the process with SIGKILL and wait for it to end."""
        with suppress(ProcessLookupError):
            self._process.kill()
        await self._process.wait()
        await self._reader

    async def _read(self) -> None:
        assert self._process.stdout is not None
        async for line in self._process.stdout:
            answer = json.loads(line)
            future = self._waiting.get(answer["id"])
            if future is None or future.done():
                continue
            if "error" in answer:
                future.set_exception(OperationFailed(answer["error"]))
            else:
                future.set_result(answer["result"])
        for future in self._waiting.values():
            if not future.done():
                future.set_exception(ProcessGone(f"process {self.pid} ended"))


async def serve(operations: Mapping[str, Operation]) -> None:
    """Answer requests from stdin until it is closed. The controlled process calls this."""
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader(LINE_BYTES_MAX)
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    running: set[asyncio.Task[None]] = set()
    async for line in reader:
        task = loop.create_task(_answer(operations, json.loads(line)))
        running.add(task)
        task.add_done_callback(running.discard)


def settings() -> dict[str, Any]:
    """Return the settings given to `Process.start`, and make this process end with its parent."""
    hold_on_to_parent()
    read: dict[str, Any] = json.loads(sys.argv[1])
    return read


async def _answer(operations: Mapping[str, Operation], request: dict[str, Any]) -> None:
    number, op = request.pop("id"), request.pop("op")
    try:
        answer = {"id": number, "result": await operations[op](**request)}
    except Exception as error:  # noqa: BLE001 - every error is reported to the driver.
        answer = {"id": number, "error": f"{type(error).__name__}: {error}"}
    print(json.dumps(answer), flush=True)
