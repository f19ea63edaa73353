"""Tells whether a function that has raised may still have had its effect.

It imports no library, and goes by the names of classes and by attributes. In doubt it says yes.
Keeping the `step_key` may only repeat a refusal, while a new key may repeat a charge.
"""

from __future__ import annotations

import contextlib
import re
from typing import Any

from quorate.worker.steps.errors import related

GATEWAY_STATUSES = (502, 503, 504)

# For an exception's class and its bases. Each line names some of those that it stands for.
_CLASS_NAME = re.compile(
    "Time[dD]?[oO]ut|DeadlineExceeded"  # TimeoutError, ReadTimeout, APITimeoutError.
    "|Connection(Error|Closed|Reset|Lost|Failure)|Disconnected"  # Also APIConnectionError.
    "|Incomplete(Read|Body)|BadStatusLine|SSLEOFError|SSLZeroReturnError"  # The standard library.
    "|ProtocolError|NetworkError|ChunkedEncodingError"  # urllib3, httpx and requests.
    "|ClientPayloadError|ResponseStreamingError"  # aiohttp and botocore.
    "|BadGateway|ServiceUnavailable|OutcomeUnknown"
)
_STATUS_ATTRIBUTES = ("status_code", "status", "http_status", "code")
_EXHAUSTED = re.compile("too many 50[234] error responses")  # After the retries of urllib3.
_GRPC_CODES = ("DEADLINE_EXCEEDED", "UNAVAILABLE", "CANCELLED")
_MARK = "_quorate_uncertain"


def mark_uncertain(error: BaseException) -> None:
    """Say that *error* has come after an effect, whatever its class is."""
    vars(error)[_MARK] = True


def is_uncertain(error: BaseException) -> bool:
    """Whether *error*, or one that led to it, is a timeout, a broken connection or a 502-504."""
    for exc in related(error):
        with contextlib.suppress(Exception):  # The attributes of a user's class may raise.
            if _MARK in vars(exc) or _has_class(exc) or _has_grpc_code(exc) or _has_status(exc):
                return True
    return False


def _has_class(error: BaseException) -> bool:
    return any(_CLASS_NAME.search(kind.__name__) for kind in type(error).__mro__)


def _has_grpc_code(error: Any) -> bool:
    is_grpc = any(kind.__name__ == "RpcError" for kind in type(error).__mro__)
    return is_grpc and error.code().name in _GRPC_CODES


def _has_status(error: BaseException) -> bool:
    if type(error).__name__ == "ResponseError" and _EXHAUSTED.fullmatch(str(error)):
        return True
    response = getattr(error, "response", None)
    if isinstance(response, dict):  # As botocore has it.
        return response.get("ResponseMetadata", {}).get("HTTPStatusCode") in GATEWAY_STATUSES
    for owner in (error, response):
        for name in _STATUS_ATTRIBUTES:
            status = getattr(owner, name, None)
            if isinstance(status, int):
                return status in GATEWAY_STATUSES  # aiohttp warns if `code` is read too.
    return False
