"""Sockets that behave alike on each system, and their errors in the same words."""

from __future__ import annotations

import os
import socket
import sys

# Windows has its own numbers, for which `os.strerror` says "Unknown error" (winerror.h).
_WINDOWS = {
    1225: "Connection refused",
    10051: "Network is unreachable",
    10054: "Connection reset by peer",
    10060: "Connection timed out",
    10061: "Connection refused",
    10065: "No route to host",
}


def reason_of(error: OSError) -> str:
    """Describe an error that has an `errno`, without the address that asyncio adds."""
    number = error.errno or 0
    if sys.platform == "win32":
        cause = getattr(error, "os_error", error)  # aiohttp's errors wrap the original one.
        reason = _WINDOWS.get(cause.winerror or number, str(error.strerror))
    else:
        reason = os.strerror(number)
    return reason.lower()


def socket_pair() -> tuple[socket.socket, socket.socket]:
    """Two connected sockets, which send each message at once. On Windows, they use TCP."""
    pair = socket.socketpair()
    if sys.platform == "win32":
        for end in pair:
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return pair


def inherited_socket(handle: int) -> socket.socket:
    """An end of the parent's `socket_pair`, by its `fileno`. No further child inherits it."""
    if sys.platform == "win32":
        os.set_handle_inheritable(handle, False)
        # Winsock must create the socket in this process, to know of it.
        link = socket.fromfd(handle, socket.AF_INET, socket.SOCK_STREAM)
    else:
        link = socket.socket(fileno=handle)
        link.set_inheritable(False)
    return link


def send_local_datagram(address: str, message: bytes) -> None:
    """Send to a Unix socket, if the system has them."""
    if sys.platform != "win32":
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.settimeout(1)
            sender.sendto(message, address)


def ignore_closed_connections(server: socket.socket) -> None:
    """Let *server* bind a port that only connections in TIME_WAIT have.

    That is the default on Windows, where SO_REUSEADDR takes the port from a running server.
    """
    if sys.platform != "win32":
        server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
