"""Envelopes, the plain values that stand for encrypted ones: `{"$encrypted": "gcm:ID:BASE64"}`.

Stored tasks and other languages depend on this format (docs/reference/encryption.md).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgpack

from quorate.base.errors import EncryptionError
from quorate.conversion.encryption.keys import first_key, key_of
from quorate.conversion.scrubbing import remember

TAG = "$encrypted"
# This key is added to the arguments of a task with envelopes. No function has such a parameter, so
# a worker that expects clear values refuses the task.
# Its value is the field `argument` that the task would have in clear.
ARGUMENT = "$encrypted_argument"


def decrypt(value: Any) -> Any:
    """Return a copy of a JSON value, with all encrypted values in it decrypted.

    Use it where no annotation applies, as in `decrypt(task["result"])`.

    Args:
        value: JSON data, such as the `data` or the `result` of a task.

    Raises:
        EncryptionError: a key is missing or wrong, or a value was changed.
    """
    return _replaced(value, _decrypt_envelope)


def encrypt(value: Any) -> dict[str, str]:
    """The envelope of a plain value, with a random nonce."""
    remember(value)
    return {TAG: first_key().encrypt(msgpack.packb(value))}


def opened(value: Any) -> Any:
    """Undo `encrypt` if *value* is an envelope. Unlike `decrypt`, it leaves inner ones alone."""
    return _decrypt_envelope(value) if is_envelope(value) else value


def key_id_of(envelope: dict[str, Any]) -> str:
    """The id of the key that a valid envelope needs."""
    return str(envelope[TAG]).split(":")[1]


def is_envelope(value: Any) -> bool:
    """Whether *value* itself is encrypted."""
    return type(value) is dict and TAG in value and len(value) == 1


def has_envelope(value: Any) -> bool:
    """Whether any part of a plain value is encrypted."""
    if type(value) is dict:
        return is_envelope(value) or any(map(has_envelope, value.values()))
    return type(value) is list and any(map(has_envelope, value))


def is_marked(data: Any) -> bool:
    """Whether a task's data has the key `ARGUMENT`."""
    return type(data) is dict and ARGUMENT in data


def unmarked(data: Any) -> tuple[Any, str]:
    """The data and the field `argument` that a marked task would have without the mark."""
    fields = dict(data)
    argument = str(fields.pop(ARGUMENT))
    return fields.get(argument, fields), argument


def deterministic(data: Any, *, sorts: bool = False) -> Any:
    """Re-encrypt a task's data so that equal values give equal bytes. *sorts* sorts their keys."""

    def reencrypt(envelope: dict[str, Any]) -> dict[str, str]:
        clear = _clear_bytes(envelope)[0]
        if sorts:
            clear = msgpack.packb(msgpack.unpackb(clear, object_pairs_hook=_sorted))
        return {TAG: first_key().encrypt(clear, is_deterministic=True)}

    return _replaced(data, reencrypt) if is_marked(data) else data


def _sorted(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    return dict(sorted(pairs))


def _replaced(value: Any, replace: Callable[[dict[str, Any]], Any]) -> Any:
    if is_envelope(value):
        return replace(value)
    if type(value) is dict:
        return {key: _replaced(item, replace) for key, item in value.items()}
    return [_replaced(item, replace) for item in value] if type(value) is list else value


def _decrypt_envelope(envelope: dict[str, Any]) -> Any:
    clear, key_id = _clear_bytes(envelope)
    try:
        value = msgpack.unpackb(clear)
    except ValueError:
        raise EncryptionError("the decrypted value is not MessagePack with text keys") from None
    remember(value, key_id)
    return value


def _clear_bytes(envelope: dict[str, Any]) -> tuple[bytes, str]:
    parts = str(envelope[TAG]).split(":", 2)
    if len(parts) != 3 or parts[0] not in ("gcm", "siv"):
        raise EncryptionError(f"{TAG} must be gcm:ID:BASE64 or siv:ID:BASE64")
    method, key_id, encoded = parts
    return key_of(key_id).decrypt(method, encoded), key_id
