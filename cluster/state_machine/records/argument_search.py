"""Whether the data of a task has an argument with a certain value.

The name is that of a field at any depth, or a path such as `order.id`. A list matches if one of its
items matches. The value is given as a text: it equals the same string, or the number, boolean or
null that it spells. Encrypted values match nothing.

Only queries compare arguments. A bulk action gets the matches that the leader has found
(`operations/text_matches.py`).
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

import msgspec

from quorate.base.values.constants import PARAMETERS_ENTRY
from quorate.base.values.payloads import JSON, MSGPACK

_BY_NAME: Final = "*"  # The `TaskSpec.argument` of data that has the arguments by name.
_ENCRYPTED: Final = "$encrypted"  # The prefix of the fields of an encrypted value (`envelopes.py`).
_NUMBER: Final = re.compile(r"-?(?:0|[1-9]\d{0,19})(\.\d+)?([eE][-+]?\d+)?", re.ASCII)
_WORD: Final = re.compile(r"[\w .@:-]*", re.ASCII)  # JSON never escapes these.
_CONSTANTS: Final = {
    "true": True, "false": False, "null": None, "True": True, "False": False, "None": None,
}  # fmt: skip
_PLAIN_FROM, _EXACT_BELOW = 1e-4, 1e15  # JSON writes the floats in this range without an exponent.
_UNREADABLE: Final = object()  # Stands for data that cannot be decoded. It matches nothing.


class Argument:
    """One condition of a search."""

    def __init__(self, name: str, text: str) -> None:
        self._suffix = f".{name}"
        self._values = [(type(value), value) for value in (text, *_parsed_values(text))]
        # Encoded data that matches contains at least one of these byte strings.
        needles = [needle for _, value in self._values for needle in _needles(value)]
        self.needles = list(dict.fromkeys(needles))

    def may_be_in(self, content: bytes) -> bool:
        """False if no task with this data matches. This is quick."""
        return any(needle in content for needle in self.needles)

    def is_in(self, data: Any, parameter: str | None, *, takes_unnamed: bool) -> bool:
        """Whether the decoded *data* matches. *parameter* is the task's `TaskSpec.argument`.

        With *takes_unnamed*, a single argument that has no name is compared under any name.
        """
        if parameter not in (None, _BY_NAME):
            return self._matches_under(data, f".{parameter}")
        if self._matches_under(data, ""):
            return True
        match data:
            case {"args": [only]} if not data.get("kwargs"):  # A task of Django or Celery.
                data = only
        return takes_unnamed and any(map(self._equals, data if type(data) is list else [data]))

    def _matches_under(self, data: Any, path: str) -> bool:
        length = len(self._suffix)
        stack = [(data, path)]
        while stack:
            value, path = stack.pop()
            if type(value) is dict:
                # Only the end of a path is compared, so deep nesting need not make it long.
                stack += [
                    (item, f"{path[-length:]}.{name}")
                    for name, item in value.items()
                    if not str(name).startswith(_ENCRYPTED)
                ]
            elif type(value) is list:
                stack += [(item, path) for item in value]
            elif path.endswith(self._suffix) and self._equals(value):
                return True
        return False

    def _equals(self, value: object) -> bool:
        return (type(value), value) in self._values  # With the type, so that True differs from 1.


def data_of(content: bytes, content_type: str) -> Any:
    """The decoded data. For a message of Celery in JSON, these are its `args` and `kwargs`."""
    data: Any = _UNREADABLE
    with suppress(ValueError, TypeError, KeyError, RecursionError):
        if content_type in (JSON, MSGPACK):
            data = json.loads(content) if content_type == JSON else msgspec.msgpack.decode(content)
        # For any data but a message of Celery, this raises, and `data` stays as it is.
        args, kwargs, _ = json.loads(data["celery"]["body"])
        data = {"args": args, "kwargs": kwargs}
    return data


def with_names(data: Any, meta: tuple[tuple[str, str], ...]) -> Any:
    """*data*, in which the positional arguments of a Django task also stand under their names."""
    names = dict(meta).get(PARAMETERS_ENTRY)
    if names is None or type(data) is not dict or type(data.get("args")) is not list:
        return data
    return {"named": dict(zip(names.split(","), data["args"], strict=False)), "given": data}


def _parsed_values(text: str) -> Iterator[object]:
    """The values other than strings that *text* spells. `4711` and `4711.0` are the same."""
    if text in _CONSTANTS:
        yield _CONSTANTS[text]
    elif number_match := _NUMBER.fullmatch(text):
        number = float(text)
        if number.is_integer() and abs(number) < _EXACT_BELOW:
            yield from (int(number), number)
        else:
            fraction, exponent = number_match.groups()
            yield number if fraction or exponent else int(text)


def _needles(value: object) -> Iterator[bytes]:
    if isinstance(value, str):
        yield max(_WORD.findall(value), key=len).encode()
    elif isinstance(value, float) and value and not _PLAIN_FROM <= abs(value) < _EXACT_BELOW:
        yield b""  # JSON has several ways to write it.
    else:
        yield json.dumps(value).removesuffix(".0").encode()
        with suppress(OverflowError):
            packed = msgspec.msgpack.encode(value)
            # Other encoders may choose a wider type. Each integer still ends with these bytes.
            yield packed[1:] or packed
