"""The address that clients use if they are given none: port 5000, or where `quorate up` has moved.

If another program has the port, `quorate up` writes its address to a file of this user. The file is
valid only while that process holds a lock on it. It must never lead a client away from a cluster on
port 5000. So the client probes that port too, keeps it if in doubt, and logs a warning otherwise.
"""

from __future__ import annotations

import contextlib
import logging
import os
import socket
from collections.abc import Iterator
from functools import cache
from http import HTTPStatus
from pathlib import Path

from quorate.base.system import files

HOST, PORT = "127.0.0.1", 5000
DEFAULT_URL = f"http://{HOST}:{PORT}"
_PROBE_SECONDS = 3.0

_log = logging.getLogger(__name__)


@cache
def local_url() -> str:
    """Return the address, the same for the life of the process. The first call may block."""
    moved = _offered_url()
    if not moved or not _is_port_foreign():
        return DEFAULT_URL
    _log.warning(
        "another program has port %d, so using the cluster of `quorate up` at %s", PORT, moved
    )
    return moved


@contextlib.contextmanager
def offered(url: str) -> Iterator[bool]:
    """Offer *url* in place of port 5000. Yields whether clients without an address will use it."""
    with contextlib.ExitStack() as stack:
        will_be_used = url == DEFAULT_URL
        if not will_be_used and _offered_url() is None and _is_port_foreign():
            # Another `quorate up` may hold the lock, or the user may have no home.
            with contextlib.suppress(OSError, RuntimeError):
                path = _file()
                path.parent.mkdir(parents=True, exist_ok=True)
                file = stack.enter_context(path.open("ab", buffering=0))
                files.lock(file.fileno())
                file.truncate(0)
                file.write(url.encode())
                _holder_file(path).write_text(_identity(os.getpid()))
                will_be_used = True
        yield will_be_used


def _offered_url() -> str | None:
    with contextlib.suppress(OSError, RuntimeError):
        for path in files.state_home().glob("up-*"):
            url = _read_if_locked(path)
            if url and (path == _file() or _is_held_here(path)):
                return url
    return None


def _read_if_locked(path: Path) -> str | None:
    """The file's text if its writer still holds the lock, so that our attempt to lock it fails."""
    with contextlib.suppress(OSError), path.open(encoding="utf-8") as file:
        try:
            files.lock(file.fileno(), is_shared=True)
        except BlockingIOError:
            return file.read()
    return None


def _is_held_here(path: Path) -> bool:
    """Whether the file's process runs on this host. A Mac changes its name with the network."""
    with contextlib.suppress(OSError, ValueError):
        holder = _holder_file(path).read_text()
        return holder == _identity(int(holder.partition(" ")[0]))
    return False


def _identity(pid: int) -> str:
    """A process's id and start time, because ids are reused. Empty if there is no such process."""
    from quorate.base.system import process_status  # noqa: PLC0415 - Few programs need it.

    status = process_status.status_of(pid)
    return "" if status is None else f"{pid} {status.started}"


def _holder_file(path: Path) -> Path:
    return path.with_name(f"holder-of-{path.name}")


def _file() -> Path:
    return files.state_home() / f"up-{socket.gethostname()}"  # Hosts may share a home directory.


def _is_port_foreign() -> bool:
    """Whether port 5000 clearly has another program. Silence or errors may be a failing cluster."""
    from http.client import HTTPConnection, HTTPException  # noqa: PLC0415 - Few programs need it.

    try:
        with contextlib.closing(HTTPConnection(HOST, PORT, timeout=_PROBE_SECONDS)) as connection:
            connection.request("GET", "/health")
            with connection.getresponse() as response:
                status, kind = response.status, response.getheader("Content-Type", "")
    except (OSError, HTTPException):
        return False
    # A node answers with JSON, and its refusals have the type `application/problem+json`.
    if status == HTTPStatus.OK:
        return "json" not in kind
    return status in {HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND} and "problem" not in kind
