"""Starts Python or another program in a child process, on each system.

An *isolated* child gets neither the input nor the Ctrl-C of the terminal. On Linux and macOS, it
leads a session. On Windows, the descendants of a child end with it, and it ends with its parent.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import select
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from typing import Any, Protocol

from quorate.base.system import signals


class Process(Protocol):
    """A child process. If a signal has ended it, its status is the signal's negative number."""

    @property
    def pid(self) -> int: ...

    @property
    def returncode(self) -> int | None: ...

    async def wait(self) -> int: ...


async def start_python(
    arguments: Sequence[str],
    *,
    variables: Mapping[str, str],
    handles: Sequence[int] = (),
    output: int | None = None,
    is_isolated: bool = True,
) -> Process:
    """Start this Python, with *variables* added to its environment.

    It inherits the *handles*: see `files.inherited` and `sockets.inherited_socket`.
    """
    options = popen_options(arguments, variables, handles, output, is_isolated=is_isolated)
    return await _start(options)


def start_program(
    command: Sequence[str], variables: Mapping[str, str], streams: tuple[int, int, int]
) -> Process:
    """Start an isolated program, whose standard input, output and error are *streams*."""
    options = popen_options((), variables, ())
    options.update(zip(("stdin", "stdout", "stderr"), streams, strict=True))
    if sys.platform == "win32":  # By itself, Windows finds `node.exe` but not `npm.cmd`.
        command = [shutil.which(command[0]) or command[0], *command[1:]]
    return _Process(options | {"args": command, "env": {**os.environ, **variables}})


class _Process:
    """Unlike a process of asyncio, it starts without an `await`, and works on any loop."""

    def __init__(self, options: dict[str, Any]) -> None:
        self._status: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._popen = subprocess.Popen(**options)
        self.pid = self._popen.pid
        try:
            if sys.platform == "win32":
                self._job = windows.Job(self.pid)
            threading.Thread(target=self._watch, name=f"process {self.pid}", daemon=True).start()
        except BaseException:
            self._popen.kill()
            raise

    @property
    def returncode(self) -> int | None:
        return self._status.result() if self._status.done() else None

    async def wait(self) -> int:
        return await asyncio.shield(self._status)

    def _watch(self) -> None:
        status = self._popen.wait()
        if sys.platform == "win32":
            self._job.close()
            status = _SIGNALLED.get(status, status)
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            self._status.get_loop().call_soon_threadsafe(self._status.set_result, status)


if sys.platform != "win32":

    def popen_options(
        arguments: Sequence[str],
        variables: Mapping[str, str],
        handles: Sequence[int],
        output: int | None = None,
        *,
        is_isolated: bool = True,
    ) -> dict[str, Any]:
        """What `start_python` gives to `subprocess.Popen`."""
        return {
            "args": [sys.executable, *arguments],
            "stdin": subprocess.DEVNULL if is_isolated else None,
            "stdout": output,
            "stderr": output,
            "env": {**os.environ, **variables},
            "start_new_session": is_isolated,
            "pass_fds": handles,
        }

    async def _start(options: dict[str, Any]) -> Process:
        return await asyncio.create_subprocess_exec(*options.pop("args"), **options)

    def has_input(pipe: int, seconds: float) -> bool:
        """Wait up to *seconds* until a child's pipe has bytes to read, or is closed."""
        poll = select.poll()
        poll.register(pipe, select.POLLIN)
        return bool(poll.poll(seconds * 1000))

else:
    from quorate.base.system import windows

    # Maps exit statuses to negative signal numbers. Windows reports a negative status as unsigned.
    _SIGNALLED = {(1 << 32) - number: -number for number in (signals.SIGKILL, signal.SIGTERM)}
    _SIGNALLED[signals.STATUS_CONTROL_C_EXIT] = -signal.SIGINT

    def popen_options(
        arguments: Sequence[str],
        variables: Mapping[str, str],
        handles: Sequence[int],
        output: int | None = None,
        *,
        is_isolated: bool = True,
    ) -> dict[str, Any]:
        environment = {**os.environ, **variables}
        # A virtual environment's python.exe only starts the real one, which then has another id and
        # another parent. `multiprocessing` avoids it in the same way.
        executable = getattr(sys, "_base_executable", sys.executable)
        if executable != sys.executable:
            environment["__PYVENV_LAUNCHER__"] = sys.executable
        for handle in handles:
            os.set_handle_inheritable(handle, True)
        return {
            "args": [executable, *arguments],
            "stdin": subprocess.DEVNULL if is_isolated else None,
            "stdout": output,
            "stderr": output,
            "env": environment,
            "creationflags": subprocess.CREATE_NEW_PROCESS_GROUP if is_isolated else 0,
            "startupinfo": subprocess.STARTUPINFO(lpAttributeList={"handle_list": list(handles)}),
        }

    async def _start(options: dict[str, Any]) -> Process:
        return _Process(options)

    def has_input(_pipe: int, _seconds: float) -> bool:
        """Windows cannot poll a pipe, so the read waits."""
        return True
