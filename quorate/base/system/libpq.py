"""Calls PostgreSQL's client library without the GIL. It needs POSIX."""

from __future__ import annotations

import ctypes
from types import ModuleType

_ERROR_BYTES = 256  # As libpq recommends.


def cancel_query(extension: ModuleType, connection: int) -> None:
    """Call `PQcancel` for the `PGconn` at this address, in the libpq of *extension*."""
    libpq = ctypes.CDLL(extension.__file__)
    libpq.PQgetCancel.restype = ctypes.c_void_p
    request = ctypes.c_void_p(libpq.PQgetCancel(ctypes.c_void_p(connection)))
    libpq.PQcancel(request, ctypes.create_string_buffer(_ERROR_BYTES), _ERROR_BYTES)
    libpq.PQfreeCancel(request)
