"""Messages to systemd, as sd_notify(3) describes them. Without systemd, nothing is sent."""

from __future__ import annotations

import contextlib
import os

from quorate.base.system.sockets import send_local_datagram


def is_listening() -> bool:
    """Whether the unit of this process takes messages."""
    return os.environ.get("NOTIFY_SOCKET", "").startswith(("/", "@"))


def notify(**fields: object) -> None:
    """Send one message, such as `READY=1`. A failure must not stop the service."""
    if not is_listening():
        return
    address = os.environ["NOTIFY_SOCKET"]
    lines = (f"{name}={' '.join(str(value).split())}" for name, value in fields.items())
    if address.startswith("@"):  # A socket in Linux's abstract namespace.
        address = f"\0{address[1:]}"
    with contextlib.suppress(OSError):
        send_local_datagram(address, "\n".join(lines).encode())


def ask_for_time(seconds: float) -> None:
    """Let this process take *seconds* to stop, even if `TimeoutStopSec` is shorter."""
    notify(EXTEND_TIMEOUT_USEC=int(seconds * 1_000_000))
