"""`webhook`: a handler that posts its task's data, by Standard Webhooks 1.0.

The address and the secrets must not appear in a result or an error, because the cluster stores
those. The same holds for text from the receiver, which may repeat the address.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import hmac
import os
import ssl
from collections.abc import Mapping, Sequence
from email.utils import mktime_tz, parsedate_tz
from http import HTTPStatus
from typing import Any, NamedTuple, Unpack, cast
from urllib.parse import urlsplit

import aiohttp
from aiohttp.helpers import netrc_from_env

from quorate.client.send_once import SentOnce
from quorate.client.submissions import TaskOptions, without_none
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.encoding import Format, encode
from quorate.protocol.wire.ids import new_id, normalized, unix_ms_of, wall_ms
from quorate.worker.context import Context, GiveUp
from quorate.worker.handler import AsyncHandler, Handler
from quorate.worker.retry import Retry
from quorate.worker.tasks import task

ANSWER_SECONDS = 15
RETRY_AFTER_SECONDS_MAX = 86_400
# Limits for an answer. A success that exceeds them counts as a failure, so they are generous.
HEADER_BYTES_MAX = 64 << 10
HEADERS_MAX = 512
# The standard's limits for a secret, after decoding.
SECRET_BYTES_MIN = 24
SECRET_BYTES_MAX = 64
# The eleven delays add up to 50 to 61 hours.
_DEFAULTS: dict[str, Any] = {
    "max_attempts": 12,
    "backoff": {"initial": 5, "multiplier": 4, "max": 43_200, "jitter": 0.1},
}


class DeliveryFailed(Exception):
    """The receiver of a webhook has not confirmed it."""


def webhook(
    name: str, *, url: str, secrets: Sequence[str], **options: Unpack[TaskOptions]
) -> AsyncHandler[[Any], None]:
    """Return a handler for tasks of type *name*, which posts each task's data to *url*.

    Args:
        name: the name of the task type.
        url: the receiver's `http://` or `https://` address.
        secrets: each is `whsec_` and 24 to 64 bytes in base64. A request has a signature for each.
        **options: those of `@task`. By default, there are 12 attempts in 2 to 3 days.

    Raises:
        TypeError, ValueError: an argument is invalid.
    """
    if not _is_address(url):
        raise ValueError(f"url of the webhook {name!r} must be an http:// or https:// address")
    chosen: dict[str, Any] = {**_DEFAULTS, **without_none(options)}
    chosen["backoff"] = {**_DEFAULTS["backoff"], **without_none(chosen["backoff"])}
    receiver = _Receiver(name, url, _keys_of(name, secrets), chosen["backoff"])
    return task(name, **cast("TaskOptions", chosen))(receiver.deliver)


def is_webhook(handler: Handler[..., Any]) -> bool:
    """Whether `webhook` has made this handler."""
    return handler.function.__module__ == __name__


class _Answer(NamedTuple):
    status: int
    retry_after_seconds: float | None


class _Receiver:
    """An address with its keys. Error reports that show local variables do not show attributes."""

    def __init__(self, name: str, url: str, keys: list[bytes], backoff: Mapping[str, Any]) -> None:
        self._name = name
        self._url = url
        self._keys = keys
        self._backoff = backoff

    async def deliver(self, context: Context, data: Any) -> None:
        """Post *data* once."""
        message_id = context.task_id or new_id()  # A test's context has no id.
        message = {"type": self._name, "timestamp": _time_of(message_id), "data": data}
        answer = await self._post(message_id, encode(message, Format.JSON))
        if isinstance(answer, str):
            raise DeliveryFailed(answer)
        if answer.status // 100 == 2:
            return
        reason = f"the receiver answered with the status {answer.status}"
        if answer.status == HTTPStatus.GONE:
            raise GiveUp(f"{reason}: it wants no more webhooks")
        if answer.status // 100 == 3:
            raise DeliveryFailed(f"{reason}; redirects are not followed")
        if answer.retry_after_seconds is None or context.is_last_attempt:
            raise DeliveryFailed(reason)
        # With shorter delays than usual, a brief outage would use up all attempts.
        usual = self._backoff_seconds(context.attempt)
        raise Retry(reason, after=max(answer.retry_after_seconds, usual))

    async def _post(self, message_id: str, body: bytes) -> _Answer | str:
        """The answer, or why there is none. An exception raised here would keep aiohttp's."""
        headers = self._headers(message_id, body)
        try:
            async with (
                asyncio.timeout(ANSWER_SECONDS),
                _session(has_login=await asyncio.to_thread(self._has_login)) as http,
                http.post(self._url, data=body, headers=headers, allow_redirects=False) as response,
            ):
                return _Answer(response.status, _retry_after_seconds(response.headers))
        except TimeoutError:
            return f"the receiver did not answer within {ANSWER_SECONDS} s"
        except aiohttp.ClientConnectorCertificateError:
            return "the receiver's certificate is not trusted, has expired or is for another host"
        except aiohttp.ClientConnectorDNSError:
            return "the host name was not found"
        except Exception as error:  # noqa: BLE001 - Any message may contain the address.
            return f"the request failed: {_cause_of(error)}"

    def _has_login(self) -> bool:
        """Whether the address has a login, or `.netrc` names its host."""
        parts, logins = urlsplit(self._url), netrc_from_env()
        return "@" in parts.netloc or (logins is not None and parts.hostname in logins.hosts)

    def _backoff_seconds(self, attempt: int) -> float:
        backoff: Any = {name: timestamps.in_seconds(each) for name, each in self._backoff.items()}
        seconds: float = backoff["initial"]
        for _ in range(1, attempt):  # A power could overflow.
            seconds = min(seconds * backoff["multiplier"], backoff["max"])
        return seconds

    def _headers(self, message_id: str, body: bytes) -> dict[str, str]:
        seconds = wall_ms() // 1_000
        signed = f"{message_id}.{seconds}.".encode() + body
        digests = (base64.b64encode(hmac.digest(key, signed, "sha256")) for key in self._keys)
        return {
            "content-type": "application/json",
            "user-agent": "Quorate",
            "webhook-id": message_id,
            "webhook-timestamp": str(seconds),
            "webhook-signature": " ".join(f"v1,{digest.decode()}" for digest in digests),
        }


class _WithoutLogin(aiohttp.ClientRequest):
    """Leaves out the `default` login of `.netrc`, which aiohttp gives to every host."""

    async def send(self, conn: aiohttp.connector.Connection) -> aiohttp.ClientResponse:
        self.headers.pop("authorization", None)
        return await super().send(conn)


def _session(*, has_login: bool) -> aiohttp.ClientSession:
    limits: dict[str, Any] = dict.fromkeys(("max_line_size", "max_field_size"), HEADER_BYTES_MAX)
    if "_max_headers" in aiohttp.ClientSession.ATTRS:  # Older versions take any number.
        limits["max_headers"] = HEADERS_MAX
    http = aiohttp.ClientSession(
        cookie_jar=aiohttp.DummyCookieJar(),
        request_class=aiohttp.ClientRequest if has_login else _WithoutLogin,
        response_class=SentOnce,
        trust_env=True,
        auto_decompress=False,  # The body is not read, so its encoding must not matter.
        **limits,
    )
    http.trace_configs.clear()  # Sentry and tracers add hooks that record the address.
    return http


def _retry_after_seconds(headers: Mapping[str, str]) -> float | None:
    """What `Retry-After` asks for (RFC 9110, §10.2.3). A date counts by the receiver's clock."""
    text = headers.get("retry-after", "").strip()
    if text.isdecimal():
        return min(float(text), RETRY_AFTER_SECONDS_MAX)
    if (until := _unix_seconds(text)) is None:
        return None
    now = _unix_seconds(headers.get("date", "")) or wall_ms() / 1_000
    return min(until - now, RETRY_AFTER_SECONDS_MAX)


def _unix_seconds(date: str) -> float | None:
    with contextlib.suppress(ValueError, OverflowError, IndexError):
        if parsed := parsedate_tz(date):
            return float(mktime_tz(parsed))
    return None


def _cause_of(error: Exception) -> str:
    # The numbers of TLS errors are not those of the operating system.
    if isinstance(error, ssl.SSLError) or isinstance(error.__cause__, ssl.SSLError):
        return "TLS error"
    number = error.errno if isinstance(error, OSError) else None
    return os.strerror(number) if number else type(error).__name__


def _time_of(task_id: str) -> str:
    """When the task was submitted, so that all attempts have one body. Else the current time."""
    unix_ms = unix_ms_of(task_id) if normalized(task_id) else None
    return timestamps.written(unix_ms or wall_ms())


def _is_address(url: object) -> bool:
    if not isinstance(url, str) or url.split() != [url]:
        return False
    try:
        parts = urlsplit(url)
        return parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False


def _keys_of(name: str, secrets: object) -> list[bytes]:
    if isinstance(secrets, str | bytes) or not isinstance(secrets, Sequence) or not secrets:
        raise TypeError(f"secrets of the webhook {name!r} must be a list of one or more strings")
    keys = [_decoded(secret) for secret in secrets]
    for at, key in enumerate(keys):
        if not SECRET_BYTES_MIN <= len(key) <= SECRET_BYTES_MAX:
            raise ValueError(
                f"secrets[{at}] of the webhook {name!r} must be whsec_ and {SECRET_BYTES_MIN} to"
                f" {SECRET_BYTES_MAX} bytes in base64: make one with"
                " `echo whsec_$(openssl rand -base64 32)`"
            )
    return keys


def _decoded(secret: object) -> bytes:
    """The key in a secret, or no bytes if it is not base64."""
    if not isinstance(secret, str):
        return b""
    text = secret.strip().removeprefix("whsec_")
    try:
        return base64.b64decode(text + "=" * (-len(text) % 4), validate=True)
    except ValueError:
        return b""
