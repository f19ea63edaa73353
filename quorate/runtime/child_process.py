"""Starts a `quorate` command as a child process, reads its output, and signals or stops it.

This module knows nothing about clusters.

If the parent dies, even by SIGKILL, the child ends too. The child reports facts such as its address
through a pipe that the parent created. So the parent cannot mistake another process on the same
port for its child.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from quorate.base.system import files, pipes, signals
from quorate.base.system.children import Process, start_python
from quorate.base.system.processes import end_with_parent

PARENT_VARIABLE = "QUORATE_PARENT"  # The parent's process id. Set by `Child.start` only.
ANNOUNCE_VARIABLE = "QUORATE_ANNOUNCE"  # The pipe's file descriptor. Set by `Child` only.

_announce_to: int | None = None  # The pipe's file descriptor, or None if no parent listens.


def hold_on_to_parent() -> None:
    """Take over the pipe for `announce`, and end with the parent, if the parent requested that.

    The child does this itself because a `preexec_fn` is unsafe in a parent with threads.
    """
    global _announce_to
    handle = os.environ.pop(ANNOUNCE_VARIABLE, None)
    if handle is not None:
        _announce_to = files.inherited(int(handle))
        pipes.set_nonblocking(_announce_to)
    parent = os.environ.pop(PARENT_VARIABLE, None)
    if parent is not None:
        end_with_parent(int(parent))


def announce(**fields: str) -> None:
    """Send *fields* to the parent process. Do nothing if no parent is listening."""
    if _announce_to is None:
        return
    # A parent that has exited or does not read must not block this process.
    with contextlib.suppress(OSError):
        os.write(_announce_to, json.dumps(fields).encode() + b"\n")


# The command that runs `quorate` in a child process. `-P` prevents the working directory from
# shadowing Quorate's packages.
PYTHON = (sys.executable, "-P", "-m")
QUORATE = ("quorate",)
PROGRAM = (*PYTHON, *QUORATE)
# How long to read output after a process has ended. A limit is needed, because the process's own
# children may keep the pipe open.
DRAIN_SECONDS = 1.0
_CHUNK_BYTES = 64 * 1024
_LINE_BYTES_MAX = 1024 * 1024  # Longer lines are split, to limit the memory that they need.

OnLine = Callable[[str, str], None]  # Called with the child's name and one line of its output.
OnExit = Callable[[str, int], None]  # Called with the child's name and its `Child.status`.


class Announcements:
    """The fields that one child has sent with `announce`, each with its latest value."""

    def __init__(self) -> None:
        self._read_end, self._write_end = os.pipe()
        pipes.set_nonblocking(self._read_end)
        self._fields: dict[str, str] = {}
        self._rest = b""
        self._is_open = True

    @property
    def write_end(self) -> int:
        """The handle that the child inherits."""
        return files.handle_of(self._write_end)

    def close_write_end(self) -> None:
        """Close the write end in this process, after the child has inherited it."""
        os.close(self._write_end)

    def get(self, kind: str) -> str | None:
        """Return the latest value of this field, or None if the child has not sent it."""
        self._drain()
        return self._fields.get(kind)

    def close(self) -> None:
        """Read what is left and close the pipe."""
        self._drain()
        if self._is_open:
            self._is_open = False
            os.close(self._read_end)

    def _drain(self) -> None:
        while self._is_open:
            try:
                chunk = os.read(self._read_end, _CHUNK_BYTES)
            except OSError:  # The pipe is empty.
                return
            if not chunk:
                return
            *lines, self._rest = (self._rest + chunk).split(b"\n")
            for line in lines:
                self._fields |= json.loads(line)


class Child:
    """A `quorate` process. After `start`, its output is read line by line and saved in a file."""

    def __init__(
        self, name: str, process: Process, reader: asyncio.Task[int], announcements: Announcements
    ) -> None:
        self.name = name
        self.announcements = announcements
        self._process = process
        self._reader = reader

    def __repr__(self) -> str:
        state = "running" if self.is_running else f"ended with {self.status}"
        return f"<{self.name}, process {self.pid}, {state}>"

    @classmethod
    async def start(
        cls,
        name: str,
        arguments: Sequence[str],
        *,
        log: Path,
        on_line: OnLine,
        on_exit: OnExit,
        program: Sequence[str] = QUORATE,
        variables: dict[str, str] | None = None,
    ) -> Child:
        """Run `quorate ARGUMENTS` in a new session, so that Ctrl-C reaches only the parent.

        *program* replaces `quorate`. It is a module name, followed by any leading arguments.
        *variables* are added to the environment.
        """
        announcements = Announcements()
        # Create the pipe here. If asyncio created it, asyncio would not report the child's exit
        # until the pipe was closed.
        output, write_end = os.pipe()
        try:
            command = (*PYTHON[1:], *program, *arguments)
            variables = {"PYTHONUNBUFFERED": "1", **(variables or {})}
            process = await _spawn(command, variables, announcements, output=write_end)
        except BaseException:
            os.close(output)
            raise
        finally:
            os.close(write_end)

        def on_end(_name: str, status: int) -> None:
            announcements.close()
            on_exit(name, status)

        reader = asyncio.create_task(
            _follow(name, process, output, log, on_line, on_end), name=f"output of {name}"
        )
        return cls(name, process, reader, announcements)

    @classmethod
    async def rerun(cls, name: str, variables: dict[str, str]) -> Child:
        """Like `start`, but with the command line and the outputs of this process."""
        announcements = Announcements()
        process = await _spawn(sys.orig_argv[1:], variables, announcements)
        ended = asyncio.create_task(process.wait(), name=f"end of {name}")
        ended.add_done_callback(lambda _ended: announcements.close())
        return cls(name, process, ended, announcements)

    @property
    def pid(self) -> int:
        """The process id, also after the process has ended."""
        return self._process.pid

    @property
    def status(self) -> int | None:
        """The exit status, or None while the process runs.

        After a signal, it is negative, as in `subprocess`.
        """
        return self._process.returncode

    @property
    def is_drained(self) -> bool:
        """Whether the process has ended and all its output has been read."""
        return self._reader.done()

    @property
    def is_running(self) -> bool:
        """Whether the process has not ended; a frozen one (SIGSTOP) counts as running."""
        return self._process.returncode is None

    def signal(self, number: int) -> None:
        """Send a signal; does nothing if the process has ended."""
        if self.is_running:
            signals.send(self.pid, number)

    def freeze(self) -> None:
        """Freeze the process until `thaw`."""
        if self.is_running:
            signals.suspend(self.pid)

    def thaw(self) -> None:
        """Let the process continue if it is frozen."""
        if self.is_running:
            signals.resume(self.pid)

    async def wait(self) -> int:
        """Wait for the process to end and for its last output; return the exit status."""
        return await asyncio.shield(self._reader)

    async def kill(self) -> None:
        """Send SIGKILL and wait for the process to end."""
        self.signal(signals.SIGKILL)
        await self.wait()

    async def stop(self, *, timeout_seconds: float) -> bool:
        """Send SIGTERM, and SIGKILL after the timeout. Return whether SIGTERM was enough."""
        self.signal(signal.SIGTERM)
        self.thaw()  # A frozen process handles SIGTERM only after it continues.
        try:
            async with asyncio.timeout(timeout_seconds):
                await self.wait()
        except TimeoutError:
            await self.kill()
            return False
        return True


async def _spawn(
    arguments: Sequence[str],
    variables: dict[str, str],
    announcements: Announcements,
    *,
    output: int | None = None,
) -> Process:
    """Start a Python that knows its parent's id and the pipe for `announce`."""
    of_parent = {PARENT_VARIABLE: str(os.getpid()), ANNOUNCE_VARIABLE: str(announcements.write_end)}
    try:
        return await start_python(
            arguments,
            variables=of_parent | variables,
            handles=(announcements.write_end,),
            output=output,
        )
    except BaseException:
        announcements.close()
        raise
    finally:
        announcements.close_write_end()


async def _follow(
    name: str, process: Process, output: int, log: Path, on_line: OnLine, on_exit: OnExit
) -> int:
    stream = asyncio.StreamReader()
    end_stream = await pipes.follow(output, stream)
    reading = asyncio.create_task(_read(name, stream, log, on_line))
    status = await process.wait()
    await asyncio.wait([reading], timeout=DRAIN_SECONDS)
    end_stream()
    await reading
    on_exit(name, status)
    return status


async def _read(name: str, stream: asyncio.StreamReader, log: Path, on_line: OnLine) -> None:
    with log.open("ab", buffering=0) as file:
        rest = b""
        while chunk := await stream.read(_CHUNK_BYTES):
            file.write(chunk)
            *lines, rest = (rest + chunk).split(b"\n")
            if len(rest) > _LINE_BYTES_MAX:
                lines, rest = [*lines, rest], b""
            for line in lines:
                on_line(name, line.removesuffix(b"\r").decode(errors="replace"))
        if rest:
            on_line(name, rest.decode(errors="replace"))
