"""The connection between the `quorate lab` commands and the running lab: a Unix socket.

Only the user who started the lab can connect. A lock file prevents that user from starting a second
lab.
"""

from __future__ import annotations

import asyncio
import json
import logging
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

from quorate.base.errors import ConfigurationError, QuorateError
from quorate.base.system import files
from quorate.chaos.lab.undo_journal import STATE_VARIABLE, state_directory
from quorate.chaos.lab_command.orders import Order

# This timeout is long because `restart` answers only when the process is ready.
REPLY_SECONDS = 120.0

Reply = dict[str, Any]  # Has the keys `said` (messages) and `rows` (a table), or `error`.

_log = logging.getLogger(__name__)


@contextmanager
def single_lab_lock() -> Iterator[None]:
    """Hold a lock while the context is open, so that this user cannot start a second lab.

    Raises:
        ConfigurationError: a lab is already running, or the state directory cannot be used.
    """
    directory = state_directory()
    if len(bytes(_socket_path())) > files.SOCKET_PATH_BYTES_MAX:
        raise ConfigurationError(
            f"the path {directory} is too long for a socket: set {STATE_VARIABLE} to a shorter one"
        )
    try:
        directory.mkdir(parents=True, exist_ok=True)
        lock = _lock_path().open("w")
    except OSError as error:
        raise ConfigurationError(
            f"{directory} is not writable ({error.strerror}): set {STATE_VARIABLE} to another"
            " directory"
        ) from None
    with lock:
        try:
            files.lock(lock.fileno())
        except BlockingIOError:
            raise ConfigurationError(
                "a lab is already running: `quorate lab status` shows it, and `quorate lab down`"
                " stops it"
            ) from None
        yield


@asynccontextmanager
async def listening(handle: Callable[[Order], Awaitable[Reply]]) -> AsyncIterator[None]:
    """Serve `quorate lab` commands from the same user while the context is open."""

    async def reply_to(order: Order) -> Reply:
        try:
            return await handle(order)
        except Exception as error:  # noqa: BLE001 - The lab goes on, and the user gets the error.
            _log.exception("`quorate lab %s` failed", order.name)
            return {"error": f"`quorate lab {order.name}` failed: {type(error).__name__}: {error}"}

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            reply = await reply_to(Order(**json.loads(await reader.readline())))
            writer.write(json.dumps(reply).encode() + b"\n")
            await writer.drain()
        except (OSError, ValueError, TypeError):
            pass  # The command was interrupted, so nobody waits for the answer.
        finally:
            writer.close()

    path = _socket_path()
    path.unlink(missing_ok=True)
    server = await asyncio.start_unix_server(serve, path)
    path.chmod(0o600)
    try:
        yield
    finally:
        server.close()
        path.unlink(missing_ok=True)


def send(order: Order) -> Reply:
    """Send a command to the running lab, and wait for the answer.

    Raises:
        QuorateError: no lab is running, or it did not answer.
    """
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(REPLY_SECONDS)
        try:
            connection.connect(str(_socket_path()))
            connection.sendall(json.dumps(order._asdict()).encode() + b"\n")
            line = connection.makefile("rb").readline()
        except TimeoutError:
            raise QuorateError(f"the lab did not answer within {REPLY_SECONDS:g} s") from None
        except OSError:
            raise QuorateError(
                "no lab is running: start one with `quorate lab up` in another terminal"
            ) from None
    if not line:
        raise QuorateError("the lab ended before it answered")
    reply: Reply = json.loads(line)
    return reply


def wait_for_end() -> None:
    """Wait until the running lab has ended."""
    with _lock_path().open("w") as lock:
        files.lock(lock.fileno(), waits=True)


def _lock_path() -> Path:
    return state_directory() / "lab.lock"


def _socket_path() -> Path:
    return state_directory() / "lab.socket"
