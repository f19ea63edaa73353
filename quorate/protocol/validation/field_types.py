"""Validate request fields, and describe the same rules as JSON Schema.

A `Check` is the rule for one value. It takes a plain value and returns what the state machine
needs, or raises Invalid with a message that says what is allowed. Floats are converted here:
seconds to integer milliseconds, fractions to thousandths.

`fields.py` combines checks into fields and objects.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Generic, TypeVar, overload

from quorate.protocol.wire import timestamps
from quorate.protocol.wire.ids import normalized

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
Schema = Mapping[str, object]

_QUOTED_CHARACTERS_MAX = 64
_DECIMAL = re.compile(r"\d{1,12}(?:\.\d{1,9})?", re.ASCII)
_WHOLE = re.compile(r"\d{1,19}", re.ASCII)


class Invalid(Exception):
    """A value is invalid. Each error is a `(path, message)` pair.

    The path locates the invalid part within the value.
    """

    def __init__(self, *errors: tuple[str, str]) -> None:
        super().__init__(errors)
        self.errors = errors


@dataclass(frozen=True, slots=True)
class Check(Generic[T_co]):
    """The rule for one value: a validating function, and a JSON Schema (2020-12) for clients."""

    read: Callable[[object], T_co]
    schema: Schema

    def __call__(self, value: object) -> T_co:
        """Validate *value*, and convert it to the form that the state machine needs.

        Raises:
            Invalid: *value* breaks the rule.
        """
        return self.read(value)


def refused(message: str) -> Invalid:
    """Return an error that applies to the whole value, rather than to one of its parts."""
    return Invalid(("", message))


def format_value(value: object) -> str:
    """The beginning of `repr(value)`, for an error message. It is quick even for a huge value."""
    formatted = ""
    for piece in _pieces(value):
        formatted += piece
        if len(formatted) >= _QUOTED_CHARACTERS_MAX:
            break
    return formatted[:_QUOTED_CHARACTERS_MAX]


def _pieces(value: object) -> Iterator[str]:
    if not isinstance(value, list | dict):
        yield repr(value[:_QUOTED_CHARACTERS_MAX] if isinstance(value, str | bytes) else value)
        return
    yield "[" if isinstance(value, list) else "{"
    for place, item in enumerate(value):
        yield ", " if place else ""
        yield from _pieces(item)
        if isinstance(value, dict):
            yield ": "
            yield from _pieces(value[item])
    yield "]" if isinstance(value, list) else "}"


def text(*, characters_max: int, characters_min: int = 1) -> Check[str]:
    """A string of any characters, within the length limits."""

    def read(value: object) -> str:
        if not isinstance(value, str):
            raise refused("must be a string")
        if not characters_min <= len(value) <= characters_max:
            limits = f"{characters_min} to {characters_max} characters"
            raise refused(f"must have {limits}, has {len(value)}")
        return value

    limits = {"minLength": characters_min, "maxLength": characters_max}
    return Check(read, {"type": "string", **limits})


def name() -> Check[str]:
    """A name that is safe in a URL path: a letter or digit, then letters, digits and . _ : -"""
    regex = "[A-Za-z0-9][A-Za-z0-9._:-]{0,127}"
    pattern = re.compile(regex)

    def read(value: object) -> str:
        if isinstance(value, str) and pattern.fullmatch(value):
            return value
        raise refused(
            "must be 1 to 128 letters, digits, '.', '_', ':' or '-', "
            f"and begin with a letter or digit, not {format_value(value)}"
        )

    return Check(read, {"type": "string", "pattern": f"^{regex}$"})


def integer(least: int, most: int) -> Check[int]:
    """An integer within the limits. As in JSON Schema, 4.0 is an integer and true is not."""

    def read(value: object) -> int:
        if type(value) is float and value.is_integer():  # Some languages have only floats.
            value = int(value)
        if type(value) is int and least <= value <= most:
            return value
        raise refused(f"must be an integer from {least} to {most}, not {format_value(value)}")

    return Check(read, {"type": "integer", "minimum": least, "maximum": most})


def thousandths(least: float, most: float) -> Check[int]:
    """A number within the limits, times 1,000 and rounded, so that seconds become milliseconds."""

    def read(value: object) -> int:
        if isinstance(value, int | float) and type(value) is not bool and least <= value <= most:
            return round(value * 1000)
        raise refused(
            f"must be a number from {least:,g} to {most:,.12g}, not {format_value(value)}"
        )

    return Check(read, {"type": "number", "minimum": least, "maximum": most})


@overload
def number(stored: int) -> float: ...
@overload
def number(stored: None) -> None: ...
def number(stored: int | None) -> float | None:
    """The inverse of `thousandths`: an integer if the number is whole, else a float."""
    if stored is None:
        return None
    return stored // 1000 if stored % 1000 == 0 else stored / 1000


wait_seconds = thousandths(0, 1e12)  # The routes cap the wait at one minute.


def one_of(choices: Mapping[str, T]) -> Check[T]:
    """A string that is a key of *choices*. The check returns the value for that key."""

    def read(value: object) -> T:
        if isinstance(value, str) and value in choices:
            return choices[value]
        raise refused(f"must be one of {', '.join(choices)}, not {format_value(value)}")

    return Check(read, {"type": "string", "enum": list(choices)})


def list_of(check: Check[T], *, items_max: int, items_min: int = 0) -> Check[tuple[T, ...]]:
    """A list within the length limits, whose items all pass *check*."""

    def read(value: object) -> tuple[T, ...]:
        if not isinstance(value, list):
            raise refused("must be a list")
        if not items_min <= len(value) <= items_max:
            raise refused(f"must have {items_min} to {items_max} items, has {len(value)}")
        if check.read is _anything:
            return tuple(value)
        return tuple(check_part(f"[{place}]", check, item) for place, item in enumerate(value))

    limits = {"minItems": items_min, "maxItems": items_max}
    return Check(read, {"type": "array", "items": check.schema, **limits})


def string_map(
    *, entries_max: int, name_characters_max: int, characters_max: int
) -> Check[tuple[tuple[str, str], ...]]:
    """An object of strings, as pairs sorted by name."""
    check_name = text(characters_max=name_characters_max, characters_min=0)
    check_text = text(characters_max=characters_max, characters_min=0)

    def read(value: object) -> tuple[tuple[str, str], ...]:
        if not isinstance(value, dict):
            if value == []:  # PHP's empty object.
                return ()
            raise refused("must be an object of strings")
        if len(value) > entries_max:
            raise refused(f"must have at most {entries_max} members, has {len(value)}")
        pairs = sorted(value.items())
        for key, content in pairs:
            is_text = type(key) is str and type(content) is str
            # The checks are slower than these conditions, but their errors say what is wrong.
            if not is_text or len(key) > name_characters_max or len(content) > characters_max:
                check_part("", check_name, key)
                check_part(f".{key[:_QUOTED_CHARACTERS_MAX]}", check_text, content)
        return tuple(pairs)

    names = {"propertyNames": check_name.schema, "maxProperties": entries_max}
    return Check(read, {"type": "object", "additionalProperties": check_text.schema, **names})


def object_of(
    check_name: Check[str], check_value: Check[T], *, entries_max: int
) -> Check[Mapping[str, T]]:
    """An object whose names pass *check_name* and whose values pass *check_value*."""

    def read(value: object) -> Mapping[str, T]:
        if not isinstance(value, dict):
            if value == []:  # PHP's empty object.
                return {}
            raise refused("must be an object")
        if len(value) > entries_max:
            raise refused(f"must have at most {entries_max:,} members, has {len(value):,}")
        return {
            check_part("", check_name, name): check_part(
                f".{name[:_QUOTED_CHARACTERS_MAX]}", check_value, item
            )
            for name, item in value.items()
        }

    names = {"propertyNames": check_name.schema, "maxProperties": entries_max}
    return Check(read, {"type": "object", "additionalProperties": check_value.schema, **names})


def check_part(suffix: str, check: Callable[[object], T], value: object) -> T:
    """Apply *check* to a part of a value. *suffix* is the path of that part, for error messages."""
    try:
        return check(value)
    except Invalid as error:
        raise Invalid(*((suffix + path, message) for path, message in error.errors)) from None


def or_null(check: Check[T]) -> Check[T | None]:
    """Wrap *check* so that it also accepts null."""

    def read(value: object) -> T | None:
        return None if value is None else check.read(value)

    return Check(read, {"anyOf": [check.schema, {"type": "null"}]})


def decimal_text(check: Check[T]) -> Check[T]:
    """Wrap *check* to also accept a number as text, as in URLs and environment variables."""

    def read(value: object) -> T:
        if isinstance(value, str):
            if not _DECIMAL.fullmatch(value):
                raise refused(f"must be a number such as 5 or 0.25, not {format_value(value)}")
            value = float(value)
        return check.read(value)

    return Check(read, check.schema)


def integer_text(check: Check[T]) -> Check[T]:
    """Wrap *check* to also accept an integer as text, as in URLs and environment variables."""

    def read(value: object) -> T:
        if isinstance(value, str):
            if not _WHOLE.fullmatch(value):
                raise refused(f"must be a whole number such as 50, not {format_value(value)}")
            value = int(value)
        return check.read(value)

    return Check(read, check.schema)


def _anything(value: object) -> object:
    return value


def _boolean(value: object) -> bool:
    if isinstance(value, bool):
        return value
    raise refused(f"must be true or false, not {format_value(value)}")


def _string(value: object) -> str:
    if isinstance(value, str):
        return value
    raise refused("must be a string")


def _uuid(value: object) -> str:
    if isinstance(value, str) and (canonical := normalized(value)):
        return canonical
    raise refused(
        f"must be a UUID like 01890a5d-ac96-774b-bcce-b302099a8057, not {format_value(value)}"
    )


def _instant(value: object, unit_us: int = 1_000) -> int:
    units = timestamps.parse(value, unit_us) if isinstance(value, str) else None
    if units is not None:
        return units
    message = f"must be an RFC 3339 time like 2030-01-31T12:00:00Z, not {format_value(value)}"
    missing = timestamps.missing_part(value) if isinstance(value, str) else None
    raise refused(f"{message}: there is no {missing}" if missing else message)


anything = Check(_anything, {})
boolean = Check(_boolean, {"type": "boolean"})
# Accepts a string of any length. Its size in bytes is checked later.
string = Check(_string, {"type": "string"})
# A UUID of any version in canonical form, converted to lower case.
uuid = Check(_uuid, {"type": "string", "format": "uuid"})
# An RFC 3339 time with its offset, as Unix milliseconds.
instant = Check(_instant, {"type": "string", "format": "date-time"})
instant_us = Check(lambda value: _instant(value, unit_us=1), instant.schema)
