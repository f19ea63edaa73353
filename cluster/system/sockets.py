"""The errors of sockets, in the same words on each system."""

from __future__ import annotations

import os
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
