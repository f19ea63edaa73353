"""A step's *marks*: the digests on which a replay relies to stop. They are saved after its inputs.

A replay only warns of other inputs (`inputs.py`), so those may cover what differs between the runs
of a correct handler. Marks must not: they cover only what may say which item a step is for.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Sequence
from functools import lru_cache, partial
from types import (
    BuiltinFunctionType,
    CodeType,
    FrameType,
    FunctionType,
    MethodDescriptorType,
    MethodType,
)
from typing import Any, NamedTuple

from quorate.client.submissions import Submission
from quorate.conversion.encryption.keys import key_of
from quorate.worker.context import Context
from quorate.worker.handler import Handler
from quorate.worker.steps.core.journal import KEY_SEPARATOR, base_of
from quorate.worker.steps.kinds import Call, Single
from quorate.worker.steps.matching import callers, inputs
from quorate.worker.steps.matching.objects import Identity, Objects

_DIGEST_BYTES = 3
_CONTAINERS = (list, dict, set, tuple, deque)
_NO_ITEMS = (Context, *inputs.CHANGING)
_NAMED = (FunctionType, BuiltinFunctionType, MethodDescriptorType)


class Marks(NamedTuple):
    """What is saved. A digest of no values is empty."""

    number: str  # Of the values, in which each field of a record counts.
    fixed: str  # Of the values that nothing can change.
    changeable: str  # Of the lists, dicts, sets and records.
    code: str  # Of the function. It serves only to find a step under another name.
    owner: str  # Of what may tell the object of a method from others: see `objects.py`.

    @classmethod
    def parse(cls, text: str) -> Marks | None:
        """None if the step was saved without marks."""
        parts = text.split(".")
        return cls(*parts) if len(parts) == len(cls._fields) else None

    def beside(self, digest: str) -> Marks:
        """These marks as they are saved beside *digest*: with its key, if it has one."""
        key_id, _, _ = digest.rpartition(KEY_SEPARATOR)
        if not key_id:
            return self
        keyed = (key_of(key_id).digest(part)[: len(part)] for part in self[1:])
        return Marks(self.number, *keyed)


class Marked:
    """The marks of a step. Create it while the code that makes the step is on the stack."""

    __slots__ = ("changeable", "is_identified", "marks", "watched")

    def __init__(self, salt: str, step: Single, objects: Objects) -> None:
        work, resources = step.call[0], step.workflow.context.resources
        # For `arguments.py`: the values that may hold something changeable, and such variables.
        self.watched: list[Any] = [*step.variables]
        values, outer = _values_of(step.call)
        opened = {id(each) for each in list(resources.values())} if resources else ()
        serializer = _Serializer(is_exact=False)
        fixed, changeable, code, number = [], [], _code_of(step, outer, serializer), len(values)
        self.changeable: list[Any] = []
        opaque: dict[int, Identity] = {}
        of_owner: tuple[Any, ...] = ()
        if (owner := _owner_of(work)) is not None and id(owner) not in opened:
            of_owner = opaque.setdefault(id(owner), objects.identity_of(owner)).fields
        for value in values:
            kind = type(value)
            if value is None or kind is bool or (kind is int and value.bit_length() < 64):
                fixed.append(str(value))  # The usual values take a shortcut to the same text.
                continue
            # A worker's settings or connections name no item. Any code may have the same number.
            if id(value) in opened and not issubclass(kind, int):
                fixed.append(inputs.LEFT_OUT)
            elif kind is str or kind is bytes:
                fixed.append(serializer.of_text(value))
                continue
            elif can_change(value):
                changeable.append(serializer.text(value))
                self.changeable.append(value)
            else:
                fixed.append(serializer.text(value))
                if fixed[-1] == inputs.LEFT_OUT and not issubclass(kind, _NO_ITEMS):
                    opaque[id(value)] = objects.identity_of(value)
            if has_fields := is_record(value):
                number += len(inputs.fields_of(value) or ())
            if has_fields or issubclass(kind, _CONTAINERS):
                self.watched.append(value)
            code += _names(value)
        for identity in opaque.values():
            fixed += map(serializer.text, identity.of_item)
            number += identity.size
        self.marks = Marks(
            str(number),
            _hashed(salt, fixed),
            _hashed(salt, changeable),
            _hashed(salt, code),
            _hashed(salt, list(map(serializer.text, of_owner))) if of_owner else "",
        )
        # A name such as f"bill {customer.name}" may be all that tells two opaque objects apart.
        self.is_identified = not serializer.has_left_out or callers.is_literal(base_of(step.name))


def _code_of(step: Single, outer: list[Any], serializer: _Serializer) -> list[str]:
    """What tells the function from others, with its *outer* values."""
    work = step.call[0]
    code = [*_names(work)]
    if step.kind == "function":  # Also a callable object, such as one of `sync_to_async`.
        code.append(str(getattr(work, "__name__", type(work).__name__)))
    for value in outer:
        code += _names(value)
        if can_change(value):
            serializer.has_left_out = True
        else:
            code.append(serializer.text(value))
    return code


def _owner_of(work: Any) -> Any:
    """The object of a method, or else None."""
    if type(work) is partial:
        return _owner_of(work.func)
    return work.__self__ if type(work) is MethodType else None


def _values_of(call: Call) -> tuple[list[Any], list[Any]]:
    """The values that the run gives to a call, and those of its function that outlive the run."""
    work, args, kwargs = call
    values = [*args, *kwargs.values()]
    outer: list[Any] = []
    if type(work) is FunctionType:
        if "<" in work.__qualname__:  # `<lambda>` or `<locals>`.
            own, outer = _variables_of(work)
            values += own
        return values, outer
    if type(work) is Submission:
        values += work.data.values() if type(work.data) is dict else (work.data,)
    if type(work) is Submission or isinstance(work, Handler):
        values += (work.options.get("tenant"), work.options.get("key"))
    elif type(work) is partial:
        inner, outer = _values_of((work.func, work.args, work.keywords))
        values += inner
    else:
        for owner in inputs.captured(work):  # One that can change is a service, and not an item.
            (outer if can_change(owner) else values).append(owner)
    return values, outer


def _variables_of(function: FunctionType) -> tuple[list[Any], list[Any]]:
    """What an inner function takes from the running function that defines it, and the rest."""
    code = function.__code__
    defaults = [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
    outer_name = code.co_qualname.rpartition(".")[0].removesuffix(".<locals>")
    definer: FrameType | None = sys._getframe(1)
    while definer is not None and definer.f_code.co_qualname != outer_name:
        definer = definer.f_back
    own, outer = (defaults, []) if definer else ([], defaults)
    own_names = definer.f_code.co_cellvars if definer else ()
    for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        try:
            value = cell.cell_contents
        except ValueError:  # The variable has no value yet.
            continue
        (own if name in own_names else outer).append(value)
    return own, outer


def _names(value: Any) -> Sequence[str]:
    """What tells a function from others of its name, such as two lambdas. Nothing for a value."""
    kind = type(value)
    if kind is partial:
        return _names(value.func)
    if kind is MethodType:
        return (type(value.__self__).__qualname__, *_names(value.__func__))
    if kind is FunctionType and "<" in value.__qualname__:
        return _names_in(value.__code__)
    if kind in _NAMED or issubclass(kind, type):
        return (f"{getattr(value, '__module__', '')}.{value.__qualname__}",)
    return ()


@lru_cache(maxsize=callers.CODES_MAX)
def _names_in(code: CodeType) -> Sequence[str]:
    texts = (constant for constant in code.co_consts if type(constant) is str)
    return (code.co_name, *code.co_names, *code.co_freevars, *texts)


def _hashed(salt: str, texts: list[str]) -> str:
    """Their order does not count, because new code may reorder or rename parameters."""
    return inputs.hashed(f"{salt} {','.join(sorted(texts))}", _DIGEST_BYTES) if texts else ""


def can_change(value: Any) -> bool:
    """Whether it is a list, a dict, a set, or a record that is not frozen."""
    if issubclass(type(value), (list, dict, set)):
        return True
    return is_record(value) and not inputs.is_unchangeable(value)


def is_data(value: Any) -> bool:
    """Whether it is a container or a record."""
    return issubclass(type(value), _CONTAINERS) or is_record(value)


def is_record(value: Any) -> bool:
    """Whether it is a dataclass or a pydantic model, and no row of a database."""
    kind = type(value)
    has_fields = hasattr(kind, "__dataclass_fields__") or hasattr(kind, "__pydantic_validator__")
    return has_fields and not (issubclass(kind, Context) or hasattr(kind, "__mapper__"))


class _Serializer(inputs.Serializer):
    """Also knows the rows of databases, and ignores the order of a list, which a set may decide."""

    def _text(self, value: Any, budget: float, depth: int) -> str:
        self.has_left_out |= issubclass(type(value), inputs.CHANGING)
        return super()._text(value, budget, depth)

    def _of_parts(self, value: Any, budget: float, depth: int) -> str:
        kind = type(value)
        if issubclass(kind, list) and len(value) <= budget:
            return f"[{','.join(sorted(self._texts(value, len(value), budget, depth)))}]"
        # Steps change the columns of a model's row, so only its primary key counts.
        if hasattr(kind, "__mapper__") and hasattr(kind, "_sa_class_manager"):
            value = sys.modules["sqlalchemy"].inspect(value).identity
        elif (django := sys.modules.get("django.db.models")) and issubclass(kind, django.Model):
            value = None if value._state.adding else (value.pk,)
        elif kind.__name__ == "Row" and issubclass(kind, Sequence):  # Of sqlite3 or SQLAlchemy.
            value = tuple(value)
        return super()._of_parts(value, budget, depth)
