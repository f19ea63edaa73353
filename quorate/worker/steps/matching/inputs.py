"""Digests of what a step is called with. They are saved, so they must be equal in all processes.

The usual digest leaves out what often differs between the runs of a correct handler: times, floats
and objects without a plain value. It reads only the start of large inputs, because each replay
computes it again. The exact one reads everything that has a plain value.

Either can also be computed as earlier code did, whose classes lacked some fields with defaults.
"""

from __future__ import annotations

import contextlib
import dataclasses
import math
import zlib
from collections.abc import Hashable, Iterable, Iterator
from copy import copy
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import partial
from hashlib import blake2b
from itertools import chain, combinations, islice
from pathlib import PurePath
from types import FunctionType, MethodType, NoneType
from typing import Any
from uuid import UUID

from quorate.base.values.step_values import KEY_SEPARATOR
from quorate.client.submissions import Submission
from quorate.conversion.annotations import signature_of
from quorate.conversion.encryption.envelopes import decrypt, is_marked, unmarked
from quorate.conversion.encryption.keys import Key, first_key
from quorate.conversion.results import encrypted_parameters
from quorate.conversion.scrubbing import RunSecrets, remember
from quorate.worker.context import Context
from quorate.worker.handler import Handler
from quorate.worker.steps.kinds import Call, Single
from quorate.worker.steps.plain_data import fields_of, is_unchangeable

VALUES_MAX = 128  # For each argument.
CHARACTERS_MAX = 16_384  # From each end of a text.
GUESSES_MAX = 64  # Of the fields that were added, for each step.
_DEPTH_MAX = 8
_SHORT = 100  # In the usual digest, a longer text is replaced by its length and a checksum.
USUAL_DIGEST_BYTES = 6
_EXACT_DIGEST_BYTES = 10
LEFT_OUT = "?"
_NAMED = (UUID, Decimal, PurePath, date)  # Their `str` identifies them.
_CHANGING = (float, datetime, time, timedelta)  # Only the exact digest has these.

Fields = frozenset[tuple[type, str]]  # Each is a class and the name of its field.
NO_FIELDS: Fields = frozenset()


def digest(salt: str, call: Call, added: Fields = NO_FIELDS) -> str:
    """The usual digest up to replay version 4, without the *added* fields. See also `given.py`."""
    serializer = Serializer(is_exact=False, added=added) if added else _USUAL
    texts = [  # Small integers take a shortcut to the same text.
        str(value) if type(value) is int and value.bit_length() < 64 else serializer.text(value)
        for value in values_of(call)
    ]
    work = call[0].func if type(call[0]) is partial else call[0]
    name = "" if isinstance(work, Handler) else getattr(work, "__name__", "")
    return hashed(f"{salt} {name}({','.join(texts)})", USUAL_DIGEST_BYTES)


def exact_digest(salt: str, call: Call, added: Fields = NO_FIELDS) -> tuple[str, bool]:
    """The exact digest without the *added* fields, and whether it has left out an object."""
    serializer = Serializer(is_exact=True, added=added)
    texts = ",".join(map(serializer.text, values_of(call, is_exact=True)))
    hidden = (value for value in _captured(call[0]) if not is_unchangeable(value))
    has_hidden = any(value is not None and not issubclass(type(value), Context) for value in hidden)
    return hashed(f"{salt} {texts}", _EXACT_DIGEST_BYTES), serializer.has_left_out or has_hidden


def guess_added(call: Call, *, is_exact: bool) -> Iterator[Fields]:
    """Sets of fields that earlier code may have lacked, the likely ones first.

    A digest that always left out fields with their default would change whenever a default does.
    """
    serializer = _DefaultFinder(is_exact=is_exact)
    for value in values_of(call, is_exact=is_exact):
        serializer.text(value)  # This fills `optional`.
    fields = list(reversed(serializer.optional))  # A new field is usually the last of its class.
    last = (fields[:count] for count in range(2, len(fields) + 1))
    others = (subset for count in range(2, len(fields)) for subset in combinations(fields, count))
    return map(frozenset, islice(chain(combinations(fields, 1), last, others), GUESSES_MAX))


def values_of(call: Call, *, is_exact: bool = False) -> list[Any]:
    """The arguments of a call, and the values that its function has captured.

    Those for the exact digest must be unchangeable: any change would make the step run again.
    """
    work, args, kwargs = call
    values = [*args]
    for name in sorted(kwargs):
        values += (name, kwargs[name])
    if isinstance(work, Handler):
        values += (work.name, work.options.get("tenant"), work.options.get("key"))
    elif type(work) is Submission:
        values += (work.data, work.type, work.options.get("tenant"), work.options.get("key"))
    elif type(work) is partial:
        values += values_of((work.func, work.args, work.keywords), is_exact=is_exact)
    elif type(work) is not FunctionType or "<" in work.__qualname__:  # `<lambda>` or `<locals>`.
        values += filter(is_unchangeable, _captured(work)) if is_exact else _captured(work)
    return values


def share_argument(one: Call, other: Call) -> bool:
    """Whether two calls get the same list, dict or other changeable value."""
    _, args, kwargs = one
    mutable = {id(arg) for arg in (*args, *kwargs.values()) if not issubclass(type(arg), Hashable)}
    _, args, kwargs = other
    others = (*args, *kwargs.values())
    return any(id(arg) in mutable and not issubclass(type(arg), Context) for arg in others)


def choose_key(step: Single, secrets: RunSecrets) -> None:
    """Set the key of a new function or child, if it or the run has an encrypted value.

    Raises:
        EncryptionError: the step needs a key, and there is none.
    """
    work, args, kwargs = step.call
    if type(work) is Submission:
        if is_marked(data := work.data):  # Its ciphertext differs in each run.
            clear = copy(work)
            clear.data = unmarked(secrets.run(decrypt, data))[0]
            step.call = (clear, args, kwargs)
    elif isinstance(work, Handler):
        if work.takes_encrypted:
            step.key_id = first_key().id
    elif step.returns.annotation.is_encrypted or encrypted_parameters(work):
        step.key_id = first_key().id
        secrets.run(_mask_arguments, step)
    # The key of the task's own data stays the same through a rotation.
    step.key_id = secrets.key_id or step.key_id


def keyed(key: Key, digest: str) -> str:
    """The keyed form of a *digest*, against which a reader cannot test guesses."""
    return f"{key.id}{KEY_SEPARATOR}{key.digest(digest)[: len(digest)]}"


def _mask_arguments(step: Single) -> None:
    function, args, kwargs = step.call
    remember(None)  # The function's local variables are secret in any case.
    for name, annotation in encrypted_parameters(function).items():
        # A function's arguments are not saved, so they need not have a plain form.
        with contextlib.suppress(KeyError, TypeError, ValueError, OverflowError):
            # The result is not needed: encrypting a value also masks it in the run's logs.
            annotation.encrypted(signature_of(function).bind(*args, **kwargs).arguments[name])


def _captured(function: Any) -> Iterator[Any]:
    """The object of a method, or the variables of a lambda or an inner function."""
    if type(function) is not FunctionType or "<" not in function.__qualname__:
        owner = getattr(function, "__self__", None)
        if type(function) is MethodType or is_unchangeable(owner):  # Not the list of `append`.
            yield owner
        return
    yield from function.__defaults__ or ()
    for cell in function.__closure__ or ():
        with contextlib.suppress(ValueError):  # The variable has no value yet.
            yield cell.cell_contents


def hashed(text: str, size: int) -> str:
    """A digest of *size* bytes, in hexadecimal."""
    return blake2b(text.encode(errors="surrogatepass"), digest_size=size).hexdigest()


class Serializer:
    """Serializes values for a digest. It checks only classes, so no lazy object is evaluated."""

    has_left_out = False

    def __init__(self, *, is_exact: bool, added: Fields = NO_FIELDS) -> None:
        self._is_exact = is_exact
        self._added = added

    def text(self, value: Any) -> str:
        try:
            return self._text(value, math.inf if self._is_exact else VALUES_MAX, _DEPTH_MAX)
        except (RuntimeError, ValueError):  # Another thread changes it, or a number is huge.
            return self._leave_out()

    def _text(self, value: Any, budget: float, depth: int) -> str:
        """*budget* is how many values it may read, and *depth* how many levels of nesting."""
        kind = type(value)
        if kind in (int, bool, NoneType):
            return str(value)
        if issubclass(kind, Enum):
            return f".{value.name}"
        if issubclass(kind, str | bytes):
            return self._of_text(value)
        if issubclass(kind, _CHANGING):
            return str(value) if self._is_exact else LEFT_OUT
        if issubclass(kind, _NAMED):
            return str(value)
        if issubclass(kind, Context):
            return LEFT_OUT
        return self._of_parts(value, budget, depth - 1) if depth else self._leave_out()

    def _of_text(self, value: str | bytes) -> str:
        if len(value) <= _SHORT or self._is_exact:
            return ascii(str.__str__(value) if isinstance(value, str) else value)
        checksum = 0
        for end in (value[:CHARACTERS_MAX], value[-CHARACTERS_MAX:]):
            content = end.encode(errors="surrogatepass") if isinstance(end, str) else end
            checksum = zlib.crc32(content, checksum)
        return f"{len(value)}~{checksum}"

    def _of_parts(self, value: Any, budget: float, depth: int) -> str:
        kind = type(value)
        if issubclass(kind, list | tuple):
            # Of a list that exceeds the budget, read fewer items, so that each has a budget of 4.
            count = int(min(len(value), budget // 4 if budget < len(value) else budget))
            return f"{len(value)}[{','.join(self._texts(value, count, budget, depth))}]"
        if issubclass(kind, set | frozenset):
            count = len(value) if len(value) <= budget else 0  # No order, so all items or none.
            return f"{len(value)}{{{','.join(sorted(self._texts(value, count, budget, depth)))}}}"
        fields = value if issubclass(kind, dict) else self._fields(value)
        if fields is None:
            return self._leave_out()
        count = len(fields) if len(fields) <= budget else 0
        keys, items = (
            self._texts(part, count, budget, depth) for part in (fields, fields.values())
        )
        return f"{len(fields)}{{{','.join(sorted(map('{}:{}'.format, keys, items)))}}}"

    def _fields(self, value: Any) -> dict[str, Any] | None:
        fields, kind = fields_of(value), type(value)
        for owner, name in self._added:
            if owner is kind and fields is not None and _is_default(kind, name, fields[name]):
                del fields[name]
        return fields

    def _texts(self, values: Iterable[Any], count: int, budget: float, depth: int) -> list[str]:
        return [self._text(value, budget / count, depth) for value in islice(values, count)]

    def _leave_out(self) -> str:
        self.has_left_out = True
        return LEFT_OUT


class _DefaultFinder(Serializer):
    """Notes the fields that have their default."""

    def __init__(self, *, is_exact: bool) -> None:
        super().__init__(is_exact=is_exact)
        self.optional: dict[tuple[type, str], None] = {}

    def _fields(self, value: Any) -> dict[str, Any] | None:
        fields, kind = fields_of(value), type(value)
        for name, item in (fields or {}).items():
            if (kind, name) not in self.optional and _is_default(kind, name, item):
                self.optional[kind, name] = None
        return fields


def _is_default(kind: Any, name: str, value: Any) -> bool:
    """Whether saved data without this field may have given it *value*. No factory is called."""
    is_dataclass = dataclasses.is_dataclass(kind)
    field = (kind.__dataclass_fields__ if is_dataclass else kind.model_fields)[name]
    if callable(field.default_factory):
        return True
    serializer = Serializer(is_exact=True)
    has_same_type = type(value) is type(field.default)
    return has_same_type and serializer.text(value) == serializer.text(field.default)


_USUAL = Serializer(is_exact=False)
