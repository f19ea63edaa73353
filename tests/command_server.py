"""Runs `quorate` commands in forks of one process that has already imported all of them.

A short command spends most of its time on imports. Tests of the imports themselves start a separate
process with `CommandLine.run_fresh`.
"""

from __future__ import annotations

import atexit
import gc
import importlib
import json
import os
import signal
import socket
import struct
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from types import TracebackType
from typing import Any, Self

NUMBER = struct.Struct("i")  # The replies: a process id, and then an exit status.
STREAMS = 3  # Standard input, output and errors.
TIMEOUT_SECONDS = 60.0


class CommandServer:
    """The process that has imported the commands. It ends when its context ends."""

    def __init__(self) -> None:
        self._socket, self._theirs = socket.socketpair()
        self._socket.settimeout(TIMEOUT_SECONDS)
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._socket.close()
        self._theirs.close()
        if self._process is not None:
            self._process.wait()

    def run(
        self,
        arguments: Sequence[str],
        *,
        directory: Path,
        environment: Mapping[str, str],
        given: str = "",
    ) -> subprocess.CompletedProcess[str]:
        """Run `quorate ARGUMENTS` to its end, with *given* as its standard input."""
        self._start()
        request = json.dumps([arguments, str(directory), dict(environment)]).encode()
        with ExitStack() as stack:
            files = [stack.enter_context(tempfile.TemporaryFile()) for _ in range(STREAMS)]
            files[0].write(given.encode())
            files[0].seek(0)
            # A stream does not mark the end of a message, so the request is a file too.
            with tempfile.TemporaryFile() as described:
                described.write(request)
                described.seek(0)
                socket.send_fds(self._socket, [b"."], [e.fileno() for e in (described, *files)])
            process_id = self._receive()
            try:
                status = self._receive()
            except TimeoutError:
                os.kill(process_id, signal.SIGKILL)
                self._receive()
                raise
            for file in files:
                file.seek(0)
            output, errors = (file.read().decode() for file in files[1:])
        return subprocess.CompletedProcess(arguments, status, output, errors)

    def _start(self) -> None:
        if self._process is None:
            with self._theirs:
                self._process = subprocess.Popen(
                    [sys.executable, "-P", __file__, str(self._theirs.fileno())],
                    stdin=subprocess.DEVNULL,
                    pass_fds=(self._theirs.fileno(),),
                )

    def _receive(self) -> int:
        return NUMBER.unpack(self._socket.recv(NUMBER.size))[0]


def serve(requests: socket.socket) -> None:
    """Fork for each request. Return in the child, which has taken over the request's streams."""
    while True:
        _byte, files, _flags, _address = socket.recv_fds(requests, 1, 1 + STREAMS)
        if not files:
            sys.exit()  # The tests have ended.
        child = os.fork()
        if child == 0:
            requests.close()
            with os.fdopen(files[0], "rb") as described:
                arguments, directory, environment = json.load(described)
            _become(arguments, directory, environment, files[1:])
            return
        for file in files:
            os.close(file)
        requests.send(NUMBER.pack(child))
        _, status = os.waitpid(child, 0)
        requests.send(NUMBER.pack(os.waitstatus_to_exitcode(status)))


def _become(
    arguments: list[str], directory: str, environment: dict[str, str], files: Sequence[int]
) -> None:
    """Set up this process as a shell would start it."""
    for number, file in enumerate(files):
        os.dup2(file, number)
        os.close(file)
    sys.stdin = open(0, closefd=False)  # noqa: SIM115 - Open until the process ends.
    sys.stdout = open(1, "w", closefd=False)  # noqa: SIM115
    sys.stderr = open(2, "w", buffering=1, errors="backslashreplace", closefd=False)  # noqa: SIM115
    os.environ.clear()
    os.environ.update(environment)
    os.chdir(directory)
    sys.argv = ["quorate", *arguments]


def load() -> Any:
    """Import every command, and return the function that runs the command line."""
    from quorate.cli import commands, main  # noqa: PLC0415 - Only the server needs them.

    for home in commands.COMMANDS.values():
        importlib.import_module(f"{commands.__name__}.{home.module}")
    for entry in importlib.metadata.entry_points(group=commands.ENTRY_POINTS):
        entry.load()
    gc.freeze()  # Garbage collections in the forks skip the imported objects.
    return main.main


def _exit_early(statuses: list[int]) -> None:
    """Skip the freeing of all modules, which takes ten times as long as a short command."""
    if statuses:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(statuses[0])


if __name__ == "__main__":
    statuses: list[int] = []
    atexit.register(_exit_early, statuses)  # The first to be registered is the last to run.
    main = load()
    with socket.socket(fileno=int(sys.argv[1])) as connection:
        serve(connection)
    try:
        main()
    except SystemExit as done:
        statuses.append(done.code)
