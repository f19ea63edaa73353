"""`webhook`: a handler that posts its task's data, by Standard Webhooks 1.0.

The address and the secrets must not appear in a result or an error, because the cluster stores
those. The same holds for text from the receiver, which may repeat the address.
"""

from __future__ import annotations

import asyncio
import base64
import hmac
import os
import ssl
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Unpack
from urllib.parse import urlsplit

import aiohttp

from quorate.gateway.client.send_once import SentOnce
from quorate.gateway.client.submissions import TaskOptions
from quorate.gateway.wire import timestamps
from quorate.gateway.wire.encoding import Format, encode
from quorate.gateway.wire.ids import new_id, normalized, unix_ms_of, wall_ms
from quorate.node.worker.context import Context, GiveUp
from quorate.node.worker.tasks import AsyncHandler, Handler, task

ANSWER_SECONDS = 15
# The standard's limits for a secret, after decoding.
SECRET_BYTES_MIN = 24
SECRET_BYTES_MAX = 64
# The eleven delays add up to 50 to 61 hours.
_DEFAULTS: TaskOptions = {
    "max_attempts": 12,
    "backoff": {"initial": 5, "multiplier": 4, "max": 43_200, "jitter": 0.1},
}


class DeliveryFailed(Exception):
    """The receiver of a webhook has not confirmed it."""


def webhook(
    name: str, *, url: str, secrets: Sequence[str], **options: Unpack[TaskOptions]
) -> AsyncHandler[[Any], None]:
    """Return a handler for tasks of type *name*, which posts each task's data to *url*.

    A request has a signature for each of the *secrets*, which are `whsec_` and 24 to 64 bytes in
    base64. The *options* are those of `@task`. By default, there are 12 attempts in 2 to 3 days.

    Raises:
        TypeError, ValueError: an argument is invalid.
    """
    if not _is_address(url):
        raise ValueError(f"url of the webhook {name!r} must be an http:// or https:// address")
    receiver = _Receiver(name, url, _keys_of(name, secrets))
    chosen: TaskOptions = {**_DEFAULTS, **options}
    chosen["backoff"] = {**_DEFAULTS["backoff"], **chosen["backoff"]}
    return task(name, **chosen)(receiver.deliver)


def is_webhook(handler: Handler[..., Any]) -> bool:
    """Whether `webhook` has made this handler."""
    return handler.function.__module__ == __name__


class _Receiver:
    """An address with its keys. Error reports that show local variables do not show attributes."""

    def __init__(self, name: str, url: str, keys: list[bytes]) -> None:
        self._name = name
        self._url = url
        self._keys = keys

    async def deliver(self, context: Context, data: Any) -> None:
        """Post *data* once."""
        message_id = context.task_id or new_id()  # A test's context has no id.
        message = {"type": self._name, "timestamp": _time_of(message_id), "data": data}
        answer = await self._post(message_id, encode(message, Format.JSON))
        if isinstance(answer, str):
            raise DeliveryFailed(answer)
        if answer == HTTPStatus.GONE:
            raise GiveUp("the receiver answered with the status 410: it wants no more webhooks")
        if answer // 100 != 2:
            hint = "; redirects are not followed" if answer // 100 == 3 else ""
            raise DeliveryFailed(f"the receiver answered with the status {answer}{hint}")

    async def _post(self, message_id: str, body: bytes) -> int | str:
        """The status, or why there is none. An exception raised here would keep aiohttp's."""
        headers = self._headers(message_id, body)
        try:
            async with (
                asyncio.timeout(ANSWER_SECONDS),
                aiohttp.ClientSession(
                    cookie_jar=aiohttp.DummyCookieJar(), response_class=SentOnce, trust_env=True
                ) as http,
                http.post(self._url, data=body, headers=headers, allow_redirects=False) as response,
            ):
                return response.status
        except TimeoutError:
            return f"the receiver did not answer within {ANSWER_SECONDS} s"
        except aiohttp.ClientConnectorCertificateError:
            return "the receiver's certificate is not trusted, has expired or is for another host"
        except aiohttp.ClientConnectorDNSError:
            return "the host name was not found"
        except Exception as error:  # noqa: BLE001 - Any message may contain the address.
            return f"the request failed: {_cause_of(error)}"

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
