"""Encrypts the part of a child's data that has no declared type, and restores it.

The plaintext names the child's type. Otherwise, whoever may submit could have any encrypted value
decrypted by a handler that returns its argument. docs/reference/encryption.md has the format.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from quorate.base.errors import EncryptionError
from quorate.conversion.encryption.envelopes import (
    ARGUMENT,
    encrypt,
    is_envelope,
    is_marked,
    key_id_of,
    opened,
)
from quorate.conversion.scrubbing import NO_RUN, remember

UNTYPED = "$untyped"
_BY_NAME = "*"


def sealed(task: dict[str, Any], typed: Collection[str]) -> dict[str, Any]:
    """The request for a child, with all its arguments encrypted except those named *typed*."""
    data, argument = task["data"], task.get("argument")
    kept = {}
    if argument == _BY_NAME and type(data) is dict:
        kept = {name: value for name, value in data.items() if name in typed}
        data = {name: value for name, value in data.items() if name not in typed}
        if data.keys() <= {ARGUMENT}:
            return task
    elif data is None or argument in typed:
        return task
    # The parent need not mask these values, nor the names around them.
    envelope = NO_RUN.run(encrypt, {"type": task["type"], "data": data, "argument": argument})
    return task | {"data": kept | {UNTYPED: envelope, ARGUMENT: _BY_NAME}, "argument": _BY_NAME}


def is_sealed(data: Any) -> bool:
    """Whether `sealed` has changed a task's data."""
    return is_marked(data) and UNTYPED in data


def unsealed(data: dict[str, Any], types: Collection[str]) -> tuple[Any, str | None]:
    """The data and the field `argument` that `sealed` was given, for a task of one of the *types*.

    Raises:
        EncryptionError: a key is missing or wrong, or the data was encrypted for another type.
    """
    content: Any = NO_RUN.run(opened, data[UNTYPED]) if is_envelope(data[UNTYPED]) else None
    is_whole = type(content) is dict and content.keys() == {"type", "data", "argument"}
    if not (is_whole and content["type"] in types):
        raise EncryptionError("it was not encrypted for a task of this type")
    remember(content["data"], key_id_of(data[UNTYPED]))
    kept = {name: value for name, value in data.items() if name not in (UNTYPED, ARGUMENT)}
    return kept | content["data"] if kept else content["data"], content["argument"]
