"""The digest of the values that a run gives to a step. A replay stops if it differs.

So it covers only what is the same in each run of a correct handler: plain data, which no function
can change (`plain_data.py`), and the keys of rows. Names are left out, because they are code.
"""

from __future__ import annotations

import builtins
from collections import deque
from collections.abc import Sequence
from enum import Enum
from types import MappingProxyType
from typing import Any

from quorate.worker.steps import plain_data
from quorate.worker.steps.kinds import OBJECT, Call, Single
from quorate.worker.steps.matching import inputs
from quorate.worker.steps.matching.inputs import LEFT_OUT, NO_FIELDS, Fields

_FROZEN_DICTS = (MappingProxyType, getattr(builtins, "frozendict", MappingProxyType))
_LISTED_MAX = 8
_SHOWN_CHARACTERS = 4  # Of a text, which may be a password or a token that nothing else stores.


def digest(salt: str, step: Single, call: Call, added: Fields = NO_FIELDS) -> str:
    """The digest without the *added* fields. The *call* of a function is `Single.given`."""
    work, args, kwargs = call
    serializer = _Serializer(step, added, is_sent=work is not None)
    of_child = () if work is None else inputs.values_of((work, (), {}))
    texts = [*map(serializer.text, (*args, *of_child)), "*"]
    texts += sorted(map(serializer.text, kwargs.values()))
    # Without a trace of what is left out, code may begin to pass the context or a resource.
    compared = ",".join(text for text in texts if text != LEFT_OUT)
    return inputs.hashed(f"{salt} {compared}", inputs.USUAL_DIGEST_BYTES)


def without_objects(call: Call) -> Call:
    """A function's `Single.given` as it is if the objects of its methods are shared."""
    work, args, kwargs = call
    return work, args, {name: kwargs[name] for name in kwargs if not name.startswith(OBJECT)}


def listed(step: Single) -> str:
    """The compared values of a step, for an error. If they may be secret, only their types."""
    (work, args, kwargs), is_secret = step.given or step.call, step.key_id is not None
    serializer = _Serializer(step, NO_FIELDS, is_sent=work is not None)
    data = [("data", work.data)] if hasattr(type(work), "data") else []
    texts = [
        f"{name.partition('#')[0]}=".lstrip("=") + _shown(value, is_secret=is_secret)
        for name, value in (*(("", value) for value in args), *kwargs.items(), *data)
        if serializer.text(value) != LEFT_OUT
    ]
    return ", ".join(texts[:_LISTED_MAX] + ["…"] * (len(texts) > _LISTED_MAX))


def _shown(value: Any, *, is_secret: bool) -> str:
    kind = type(value)
    if is_secret:
        return f"<{kind.__name__}>"
    if kind is str:
        return repr(value[:_SHOWN_CHARACTERS] + "…" * (len(value) > _SHOWN_CHARACTERS))
    if value is None or issubclass(kind, Enum) or (issubclass(kind, int) and abs(value) < 1 << 64):
        return str(value)
    size = f" of {len(value):,}" if kind in plain_data.CONTAINERS else ""
    return f"<{kind.__name__}{size}>"


class _Serializer(inputs.Serializer):
    """Leaves out what functions share with the handler. A child's data (*is_sent*) all count."""

    def __init__(self, step: Single, added: Fields, *, is_sent: bool) -> None:
        super().__init__(is_exact=False, added=added)
        self._resources, self._is_sent = step.resource_ids(), is_sent
        self._rules = step.workflow.replay.rules

    def _text(self, value: Any, budget: float, depth: int) -> str:
        # Any code may have the number that a resource has.
        if id(value) in self._resources and not (value is None or issubclass(type(value), int)):
            return LEFT_OUT
        return super()._text(value, budget, depth)

    def _of_parts(self, value: Any, budget: float, depth: int) -> str:
        kind = type(value)
        if plain_data.is_row(kind):  # Steps change its columns, so only its key counts.
            value = plain_data.key_of_row(value)
        elif kind is deque or (kind.__name__ == "Row" and issubclass(kind, Sequence)):
            value = tuple(value)  # Such a row is of sqlite3 or SQLAlchemy.
        elif kind in _FROZEN_DICTS:
            value = dict(value)
        elif not (kind in plain_data.CONTAINERS or self._is_sent or self._is_plain(value)):
            return LEFT_OUT
        return super()._of_parts(value, budget, depth)

    def _is_plain(self, value: Any) -> bool:
        is_fixed = issubclass(type(value), tuple | frozenset)
        return is_fixed or plain_data.is_plain_record(value, self._rules)
