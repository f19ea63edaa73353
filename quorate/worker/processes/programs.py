"""Handlers that run a program for each task, for `quorate worker --exec`.

A task's data reaches the program only on its standard input, and never as a part of its command.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
from collections.abc import Container, Iterable, Sequence
from pathlib import Path
from typing import Any

from quorate.base.errors import ConfigurationError
from quorate.base.system import shells, signals
from quorate.base.system.files import memory_file
from quorate.base.system.support import IS_POSIX
from quorate.client.defaults import URL_VARIABLE
from quorate.conversion.encryption.child_data import is_sealed
from quorate.protocol.validation.field_types import Invalid, format_value
from quorate.protocol.validation.task_options import check_type
from quorate.protocol.wire.encoding import Format, encode
from quorate.protocol.wire.offload import INLINE_BYTES_MAX
from quorate.worker.context import Context, GiveUp, NotStarted
from quorate.worker.handler import Handler
from quorate.worker.outcomes import (
    STOP_SIGNAL_SECONDS,
    Completed,
    GivenBack,
    ProcessFailedError,
    is_stopped,
)
from quorate.worker.processes.program_group import ProgramGroup
from quorate.worker.processes.program_output import ProgramOutput
from quorate.worker.processes.program_results import result_of
from quorate.worker.runs.open_resources import stop_requested

GIVE_UP_STATUS = 65  # `EX_DATAERR` of sysexits.h: the input is wrong, so a retry cannot help.
OUTPUT_SECONDS = 0.5  # How long to wait for the last output of a program that has failed.
_POLL_SECONDS = 0.25
_SIGNALLING_SECONDS = 0.1  # A service manager signals the processes one after another.
_LEFT_BEHIND = (
    "exited with status 0, but a background process kept its output open until the timeout: end"
    " the script with `wait` if that is a part of the work, or else start it with `setsid`"
)


class Program(Handler[..., Any]):
    """A handler that runs a command. The cluster keeps the stored options of its type."""

    is_program = _needs_slot = True

    def __init__(self, type_: str, command: Sequence[str], url: str) -> None:
        async def run_program(context: Context, data: Any) -> Any:
            return await _run(command, url, context, data)

        super().__init__(type_, run_program, {})

    def bind(self, payload: Any, argument: str | None = None) -> dict[str, Any]:  # noqa: ARG002 - A program has no parameters.
        """Pass on all of the data, whatever its form."""
        return {"data": self._unsealed(payload)[0] if is_sealed(payload) else payload}


def programs_of(entries: Iterable[str], url: str) -> dict[str, Program]:
    """The handlers for entries of the form `TYPE=COMMAND`, by task type. *url* is the worker's.

    Raises:
        ConfigurationError: an entry is invalid, or its command cannot be run.
    """
    programs: dict[str, Program] = {}
    for entry in entries:
        try:
            type_, command = _parse_entry(entry, programs)
        except ValueError as error:
            raise ConfigurationError(f"--exec {format_value(entry)}: {error}") from None
        programs[type_] = Program(type_, command, url)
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
    if not beginning.startswith(b"#!"):
        return
    line = os.fsdecode(beginning[2:].partition(b"\n")[0])
    if line.endswith("\r"):
        raise ValueError(f"{path} has the line endings of Windows: save it with those of Unix")
    interpreter, *arguments = line.split() or [""]
    needed = [str(Path(interpreter).absolute())]  # The system does not search the PATH for it.
    if Path(interpreter).name == "env":
        needed += [word for word in arguments if word != "-S"][:1]
    for name in needed:
        if not (name.startswith("-") or "=" in name or shutil.which(name)):
            raise ValueError(f"the interpreter {name!r} in the first line of {path} was not found")


def _why_not_runnable(name: str) -> str:
    if not Path(name).is_file():
        return f"the command {name!r} was not found"
    if Path(name).name == name:
        return f"the command {name!r} is not on the PATH: write ./{name}"
    return f"{name} is not executable: run chmod +x on it, or name its interpreter first"


class _GaveUp(ProcessFailedError, GiveUp):
    """The task fails for good. As with any failed process, the worker's traceback is left out."""


async def _run(command: Sequence[str], url: str, context: Context, data: Any) -> Completed:
    """Run *command* for one task, and return its result. Cancelling this ends its processes."""
    with ProgramOutput(context) as output:
        with _start(command, url, context, data, output) as group:
            try:
                status = await _wait(command[0], group, output, context)
            except asyncio.CancelledError:
                is_left_behind = group.leader.returncode == 0 and group.is_running
                await _stop(group, output)
                if is_left_behind and context.cancelled.reason == "timeout":
                    # A retry would repeat the work, and then time out again.
                    raise _GaveUp(f"{command[0]} {_LEFT_BEHIND}") from None
                raise
        if status != 0:
            raise _failure(command[0], status, output)
        if len(output.content or b"") <= INLINE_BYTES_MAX:
            return result_of(output.content, context)
        return await asyncio.to_thread(result_of, output.content, context)


def _start(
    command: Sequence[str], url: str, context: Context, data: Any, output: ProgramOutput
) -> ProgramGroup:
    variables = {
        URL_VARIABLE: url,
        "QUORATE_TASK_ID": context.task_id,
        "QUORATE_TASK_TYPE": context.type,
        "QUORATE_TASK_ATTEMPT": str(context.attempt),
    }
    # Unlike a pipe, a file is complete before the program starts, and need not be read.
    with os.fdopen(memory_file("quorate-data"), "w+b") as stdin, output.write_ends() as ends:
        stdin.write(encode(data, Format.JSON) + b"\n")
        stdin.seek(0)
        try:
            return ProgramGroup(command, variables, (stdin.fileno(), *ends))
        except OSError as error:
            raise NotStarted(f"cannot start {command[0]}: {error.strerror}") from None


async def _wait(name: str, group: ProgramGroup, output: ProgramOutput, context: Context) -> int:
    """Wait until the program has ended and its output has been read. Returns the exit status.

    Raises:
        GivenBack: the worker's stop signal has reached the program too.
    """
    status = await group.leader.wait()
    if status == 0:
        await _wait_for_background(group, output, context)
    else:
        await output.is_closed_within(OUTPUT_SECONDS)
    is_interrupted = await _is_interrupted(group)
    if status != 0 or is_interrupted:  # Nothing of this attempt may run beside the next one.
        await _stop(group, output)
    if is_interrupted:
        raise GivenBack(f"the worker's stop signal has reached {name} too")
    await output.finish()
    return status


async def _wait_for_background(
    group: ProgramGroup, output: ProgramOutput, context: Context
) -> None:
    """Wait as a shell's `$(…)` does, until the output is closed, but not for detached processes."""
    polls = empty_polls = 0
    # One search can miss a process that forks and exits meanwhile.
    while empty_polls < 2 and not await output.is_closed_within(_POLL_SECONDS):
        polls, empty_polls = polls + 1, 0 if group.is_running else empty_polls + 1
        if polls == 4 and not empty_polls:
            context.log.warning(
                "the command has exited; waiting for the processes that hold its output"
            )


async def _is_interrupted(group: ProgramGroup) -> bool:
    stopping = stop_requested.get()
    if stopping.is_set():
        await asyncio.sleep(_SIGNALLING_SECONDS)
    if not await group.was_signalled():
        return False
    with contextlib.suppress(TimeoutError):  # The signal may be about to reach the worker.
        async with asyncio.timeout(STOP_SIGNAL_SECONDS):
            await stopping.wait()
    return stopping.is_set()


async def _stop(group: ProgramGroup, output: ProgramOutput) -> None:
    await group.stop()
    await output.finish(OUTPUT_SECONDS)  # The log gets the lines of the cleanup.


def _failure(name: str, status: int, output: ProgramOutput) -> ProcessFailedError:
    ending = f"exited with status {status}"
    if status < 0:
        ending = f"was killed by {signals.name_of(-status)}"
    error = f"{name} {ending}{output.explanation()}"
    if status == GIVE_UP_STATUS:
        return _GaveUp(error)
    return ProcessFailedError(error, interrupted=is_stopped(status))
