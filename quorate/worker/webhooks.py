"""`webhook`: a handler that posts its task's data, by Standard Webhooks 1.0.

The address and the secrets must not appear in a result or an error, because the cluster stores
those. The same holds for text from the receiver, which may repeat the address.
"""

from __future__ import annotations

import base64
import contextlib
import hmac
import json
import random
import threading
import time
import uuid
from collections import Counter
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Any, Unpack, cast
from weakref import WeakKeyDictionary, WeakValueDictionary

from quorate.client.current_run import begin_effect
from quorate.client.submissions import TaskOptions, without_none
from quorate.conversion.annotations import Annotation
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.encoding import Format, encode
from quorate.protocol.wire.ids import new_id, normalized, unix_ms_of, wall_ms
from quorate.worker.cancellation import Cancellation
from quorate.worker.context import Context, GiveUp
from quorate.worker.handler import Handler
from quorate.worker.retry import Retry
from quorate.worker.tasks import task
from quorate.worker.typed_handlers import AsyncHandler
from quorate.worker.webhook_pace import SPREAD_SECONDS_MAX, Pace, is_paced
from quorate.worker.webhook_requests import Endpoint, Response

RESPONSE_SECONDS = 15  # Without the option `timeout`.
SLOW_SECONDS = 2  # An unreachable host, or a gateway's 504, holds a slot as silence does.
# After this many runs, each refusal uses an attempt. A receiver may refuse one message forever.
FREE_RUNS_MAX = 100
REST_SECONDS = 1  # After a 429 without `Retry-After`.
# The standard's limits for a secret, after decoding.
SECRET_BYTES_MIN = 24
SECRET_BYTES_MAX = 64
# The eleven delays add up to 50 to 61 hours.
_DEFAULTS: dict[str, Any] = {
    "max_attempts": 12,
    "backoff": {"initial": 5, "multiplier": 4, "max": 43_200, "jitter": 0.1},
}

_paces: WeakValueDictionary[str, Pace] = WeakValueDictionary()  # By address.
# The messages so far. Each run, and each attempt of a step, has a `Cancellation` of its own.
_messages: WeakKeyDictionary[Cancellation, Counter[uuid.UUID]] = WeakKeyDictionary()
_MESSAGES_LOCK = threading.Lock()


class DeliveryFailed(Exception):
    """The receiver of a webhook has not confirmed it."""


def webhook(
    name: str,
    *,
    url: str,
    secrets: Sequence[str],
    headers: Mapping[str, str] | None = None,
    **options: Unpack[TaskOptions],
) -> AsyncHandler[[Any], None]:
    """Return a handler for tasks of type *name*, which posts each task's data to *url*.

    Args:
        name: the name of the task type.
        url: the receiver's `http://` or `https://` address.
        secrets: each is `whsec_` and 24 to 64 bytes in base64. A request has a signature for each.
        headers: further headers of each request, such as `Authorization`.
        **options: those of `@task`. By default, there are 12 attempts in 2 to 3 days. Without a
            `timeout`, the receiver has 15 seconds to answer.

    Raises:
        TypeError, ValueError: an argument is invalid.
    """
    endpoint = Endpoint(name, url, {} if headers is None else headers)
    chosen: dict[str, Any] = {**_DEFAULTS, **without_none(options)}
    chosen["backoff"] = {**_DEFAULTS["backoff"], **without_none(chosen["backoff"])}
    pace = _paces.setdefault(url, Pace())
    receiver = _Receiver(name, endpoint, pace, _keys_of(name, secrets), chosen)
    handler = task(name, **cast("TaskOptions", chosen))(receiver.deliver)
    handler._needs_slot = True
    # The receiver gets JSON, so a date or a `Decimal` is meant to become text.
    handler.annotations["data"] = Annotation(Any, owner=f"the data of {name!r}", is_lenient=True)
    return handler


def is_webhook(handler: Handler[..., Any]) -> bool:
    """Whether `webhook` has made this handler."""
    return handler.function.__module__ == __name__


class _Receiver:
    """An endpoint and its keys. As attributes, they stay out of error reports that show locals."""

    def __init__(
        self,
        name: str,
        endpoint: Endpoint,
        pace: Pace,
        keys: list[bytes],
        options: Mapping[str, Any],
    ) -> None:
        self._name = name
        self._endpoint = endpoint
        self._pace = pace
        self._keys = keys
        self._options = options

    async def deliver(self, context: Context, data: Any) -> None:
        """Post *data* once."""
        # To defer a call from another handler would repeat all that this handler has done.
        is_own_task = context.type == self._name and context._source is not None
        if not is_own_task:
            begin_effect("webhook", self._name)
        pace = self._pace if is_own_task and is_paced.get() else Pace()
        if not pace.may_send(time.monotonic(), context.task_id):
            raise self._deferral(context, pace)
        task_id = context.task_id or new_id()  # A test's context has no id.
        created_at = context._created_at or _time_of(task_id)
        body = encode({"type": self._name, "timestamp": created_at, "data": data}, Format.JSON)
        message_id = task_id if is_own_task else _id_of_call(context, task_id, body)
        timeout = context._timeout_seconds if is_own_task else self._options.get("timeout")
        seconds = cast("float", timestamps.in_seconds(timeout or RESPONSE_SECONDS))
        response = await self._post(pace, message_id, body, seconds)
        if response.status // 100 != 2:
            raise self._failure(context, pace, response)

    async def _post(self, pace: Pace, message_id: str, body: bytes, seconds: float) -> Response:
        """Send the request, and tell *pace* how it ended, even if the task's timeout stops it."""
        began = time.monotonic()
        # This stands if the task's timeout cancels the request.
        response = Response(status=0, reason="the receiver did not answer in time")
        try:
            with pace.sending(message_id):
                response = await self._endpoint.post(body, self._headers(message_id, body), seconds)
        finally:
            now = time.monotonic()
            if response.status // 100 == 2:
                pace.accepted(now)
            elif (rest := _rest_seconds(response)) is not None:
                pace.rest(now, rest, response.reason)
            elif now - began >= min(SLOW_SECONDS, seconds / 2):
                pace.failed_slowly(now, message_id, now - began, response.reason)
            else:
                pace.failed_quickly()
        return response

    def _deferral(self, context: Context, pace: Pace) -> Retry:
        """Retry later. If the receiver is down, use an attempt, or the task might never fail."""
        reason = f"not sent yet, because {pace.reason}"
        delay = pace.defer(time.monotonic(), context.task_id)
        if pace.is_down and not context.is_last_attempt:
            return self._next_attempt(context, reason, delay)
        return Retry(reason, after=delay, counts=False)

    def _failure(self, context: Context, pace: Pace, response: Response) -> Exception:
        reason, now = response.reason, time.monotonic()
        if response.status == HTTPStatus.GONE:
            return GiveUp(f"{reason}: it wants no more webhooks")
        if response.status // 100 == 3:
            return DeliveryFailed(f"{reason}; redirects are not followed")
        # A receiver that works is only limiting the rate, so its refusal uses no attempt.
        is_free = pace.has_accepted_lately(now) and context.deliveries <= FREE_RUNS_MAX
        if is_free and (rest := _rest_seconds(response)) is not None:
            # If it came first after each rest, a message that is always refused would stop all.
            later = pace.defer(now, context.task_id) + min(rest, SPREAD_SECONDS_MAX)
            return Retry(reason, after=later, counts=False)
        if response.retry_after_seconds is None or context.is_last_attempt:
            return DeliveryFailed(reason)
        return self._next_attempt(context, reason, response.retry_after_seconds)

    def _next_attempt(self, context: Context, reason: str, seconds_min: float) -> Retry:
        """Retry no sooner than `backoff` would, or a brief outage would use up all attempts."""
        declared = self._options["backoff"]
        backoff: Any = {name: timestamps.in_seconds(value) for name, value in declared.items()}
        seconds: float = backoff["initial"]
        for _ in range(1, context.attempt):  # A power could overflow.
            seconds = min(seconds * backoff["multiplier"], backoff["max"])
        seconds = max(seconds, seconds_min)
        spread = min(seconds * backoff["jitter"], SPREAD_SECONDS_MAX)
        return Retry(reason, after=seconds + random.uniform(0, spread))  # noqa: S311 - Jitter.

    def _headers(self, message_id: str, body: bytes) -> dict[str, str]:
        seconds = wall_ms() // 1_000
        signed = f"{message_id}.{seconds}.".encode() + body
        digests = (base64.b64encode(hmac.digest(key, signed, "sha256")) for key in self._keys)
        return {
            "webhook-id": message_id,
            "webhook-timestamp": str(seconds),
            "webhook-signature": " ".join(f"v1,{digest.decode()}" for digest in digests),
        }


def _rest_seconds(response: Response) -> float | None:
    """For how long a busy receiver wants no requests at all."""
    requested = response.retry_after_seconds
    if response.status == HTTPStatus.TOO_MANY_REQUESTS:
        return REST_SECONDS if requested is None else requested
    return requested if response.status == HTTPStatus.SERVICE_UNAVAILABLE else None


def _id_of_call(context: Context, task_id: str, body: bytes) -> str:
    """The id of a message that another handler sends, which must be the same in its next attempt.

    It is derived from the caller and the content, and counts only equal messages, because a retry
    may change the order. In an older workflow, the first message has the caller's own id.
    """
    first, is_derived = task_id, True
    if context._workflow is not None:  # In each run, another step may make the first call.
        is_derived = context._workflow.replay.rules.derives_webhook_ids
        with contextlib.suppress(RuntimeError):  # The caller is not the function of a step.
            first = str(uuid.UUID(context.step_key))
    text = json.dumps([first, json.loads(body) | {"timestamp": None}], sort_keys=True)
    content = uuid.uuid5(uuid.NAMESPACE_OID, text)
    with _MESSAGES_LOCK:  # A handler may use several threads.
        counts = _messages.setdefault(context.cancelled, Counter())
        is_first = not (counts or is_derived)
        counts[content] += 1
        return first if is_first else str(uuid.uuid5(content, str(counts[content])))


def _time_of(task_id: str) -> str:
    """When the task was submitted, so that all attempts have one body. Else the current time."""
    unix_ms = unix_ms_of(task_id) if normalized(task_id) else None
    return timestamps.format_ms(unix_ms or wall_ms())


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
