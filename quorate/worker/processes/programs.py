"""Handlers that run a program for each task, for `quorate worker --exec`.

A task's data reaches the program only on its standard input, and never as a part of its command.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
from collections.abc import Container, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

from quorate.cluster.errors import ConfigurationError
from quorate.cluster.system import shells, signals
from quorate.cluster.system.children import Process, start_program
from quorate.cluster.system.descendants import descendants_of, kill, suspend_descendants
from quorate.cluster.system.files import memory_file
from quorate.cluster.system.support import IS_POSIX
from quorate.conversion.encryption.child_data import is_sealed
from quorate.protocol.validation.field_types import Invalid, format_value
from quorate.protocol.validation.task_options import check_type
from quorate.protocol.wire.encoding import Format, encode
from quorate.worker.context import Context, GiveUp, NotStarted
from quorate.worker.handler import Handler
from quorate.worker.outcomes import ProcessFailedError, is_stopped
from quorate.worker.processes.program_output import ProgramOutput
from quorate.worker.session import watch_board

GIVE_UP_STATUS = 65  # `EX_DATAERR` of sysexits.h: the input is wrong, so a retry cannot help.
STOP_SECONDS = 2.0  # How long a program may clean up after SIGTERM. A run has 3 s to end.
OUTPUT_SECONDS = 1.0  # How long the output may stay open after the program has exited.


class Program(Handler[..., Any]):
    """A handler that runs a command. The cluster keeps the stored options of its type."""

    is_program = True

    def __init__(self, type_: str, command: Sequence[str]) -> None:
        async def run_program(context: Context, data: Any) -> Any:
            return await _run(command, context, data)

        super().__init__(type_, run_program, {})

    def bind(self, payload: Any, argument: str | None = None) -> dict[str, Any]:  # noqa: ARG002 - A program has no parameters.
        """Pass on all of the data, whatever its form."""
        return {"data": self._unsealed(payload)[0] if is_sealed(payload) else payload}


def programs_of(entries: Iterable[str]) -> dict[str, Program]:
    """The handlers for entries of the form `TYPE=COMMAND`, by task type.

    Raises:
        ConfigurationError: an entry is invalid, or its command cannot be run.
    """
    programs: dict[str, Program] = {}
    for entry in entries:
        try:
            type_, command = _parse_entry(entry, programs)
        except ValueError as error:
            raise ConfigurationError(f"--exec {format_value(entry)}: {error}") from None
        programs[type_] = Program(type_, command)
    return programs


def _parse_entry(entry: str, taken: Container[str]) -> tuple[str, list[str]]:
    type_, _, line = (part.strip() for part in entry.partition("="))
    if not line:
        raise ValueError("must be TYPE=COMMAND, as in --exec 'backup=./backup.sh'")
    try:
        check_type(type_)
    except Invalid as error:
        raise ValueError(f"the type {error.errors[0][1]}") from None
    if type_ in taken:
        raise ValueError(f"the type {type_!r} has another command already")
    command = shells.split(line)
    if operator := shells.operator_in(line):
        raise ValueError(
            f"{operator!r} needs a shell, but the command runs without one: put it into a script,"
            " or write sh -c '…'"
        )
    if (path := shutil.which(command[0])) is None:
        raise ValueError(_why_not_runnable(command[0]))
    if IS_POSIX:
        _check_first_line(path)
    return type_, command


def _check_first_line(path: str) -> None:
    """Refuse a script that the system cannot start, although a shell may."""
    try:
        with Path(path).open("rb") as file:
            beginning = file.read(256)
    except OSError:  # A program need not be readable.
        return
    if not beginning.startswith(b"#!") and b"\0" not in beginning:
        raise ValueError(f"the first line of {path} must name an interpreter, such as #!/bin/sh")
    if beginning.startswith(b"#!") and beginning.partition(b"\n")[0].endswith(b"\r"):
        raise ValueError(f"{path} has the line endings of Windows: save it with those of Unix")


def _why_not_runnable(name: str) -> str:
    if not Path(name).is_file():
        return f"the command {name!r} was not found"
    if Path(name).name == name:
        return f"the command {name!r} is not on the PATH: write ./{name}"
    return f"{name} is not executable: run chmod +x on it, or name its interpreter first"


class _GaveUp(ProcessFailedError, GiveUp):
    """The task fails for good. As with any failed process, the worker's traceback is left out."""


async def _run(command: Sequence[str], context: Context, data: Any) -> Any:
    """Run *command* for one task, and return its result. Cancelling this ends its processes."""
    with ProgramOutput(context.log) as output:
        process = await _start(command, context, data, output)
        with _watched(process):
            try:
                await _wait(process, output, context)
            except BaseException:
                await _end(process)
                raise
            if process.returncode != 0:  # Nothing of this attempt may run beside the next one.
                await _end(process)
    return _result(command[0], process.returncode or 0, output)


async def _start(
    command: Sequence[str], context: Context, data: Any, output: ProgramOutput
) -> Process:
    variables = {
        "QUORATE_TASK_ID": context.task_id,
        "QUORATE_TASK_TYPE": context.type,
        "QUORATE_TASK_ATTEMPT": str(context.attempt),
    }
    # Unlike a pipe, a file is complete before the program starts, and need not be read.
    with os.fdopen(memory_file("quorate-data"), "w+b") as stdin, output.write_ends() as ends:
        stdin.write(encode(data, Format.JSON) + b"\n")
        stdin.seek(0)
        try:
            return await start_program(command, variables, (stdin.fileno(), *ends))
        except OSError as error:
            raise NotStarted(f"cannot start {command[0]}: {error.strerror}") from None


@contextlib.contextmanager
def _watched(process: Process) -> Iterator[None]:
    """Let the watchdog kill the program if the worker dies meanwhile."""
    board = watch_board.current
    if board is not None:
        board.programs.add(process.pid)
    try:
        yield
    finally:
        if board is not None:
            board.programs.discard(process.pid)


async def _wait(process: Process, output: ProgramOutput, context: Context) -> None:
    """Wait until the program has exited and, as in a shell's `$(…)`, its output is closed.

    Raises:
        GiveUp: the output is too large for a result.
    """
    exited = asyncio.ensure_future(process.wait())
    try:
        await asyncio.wait((exited, output.overflowed), return_when=asyncio.FIRST_COMPLETED)
    finally:
        exited.cancel()
    if not await output.is_closed_within(OUTPUT_SECONDS) and process.returncode == 0:
        context.log.warning(
            "the command has exited; waiting for the processes that hold its output"
        )
        await output.is_closed_within(None)
    if output.overflowed.done():
        raise _GaveUp(output.overflowed.result())


async def _end(process: Process) -> None:
    """Send SIGTERM to the program and its descendants, and then kill those that are left."""
    try:
        if process.returncode is None:
            for pid in (process.pid, *descendants_of([process.pid])):
                signals.send(pid, signal.SIGTERM)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(STOP_SECONDS):
                    await process.wait()
    finally:
        running = [process.pid] if process.returncode is None else []
        kill([*running, *suspend_descendants([process.pid])])
    await process.wait()


def _result(name: str, status: int, output: ProgramOutput) -> Any:
    if status == 0:
        return output.result
    ending = f"exited with status {status}"
    if status < 0:
        ending = f"was killed by {signals.name_of(-status)}"
    error = f"{name} {ending}{output.explanation()}"
    if status == GIVE_UP_STATUS:
        raise _GaveUp(error)
    raise ProcessFailedError(error, interrupted=is_stopped(status))
