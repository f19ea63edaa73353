"""Finds out whether a function without a type gets its result from one with an `Encrypted` type.

It reads only the function's own code, and runs nothing of the program, not even a property.
"""

from __future__ import annotations

import dis
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache, partial
from inspect import getattr_static
from types import CodeType, FunctionType, MethodType
from typing import Any

from quorate.conversion.encryption.places import encrypted_fields
from quorate.conversion.results import of_function


def calls_encrypted(function: Any, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> bool:
    """Whether this call names a function with an `Encrypted` result, or such a TypedDict."""
    if type(function) is partial:
        return calls_encrypted(
            function.func, (*function.args, *args), {**function.keywords, **kwargs}
        )
    if type(function) is MethodType:
        return calls_encrypted(function.__func__, (function.__self__, *args), kwargs)
    if type(function) is not FunctionType:
        return False
    variables = _variables(function, args) | dict(kwargs)
    for first, *attributes in _dotted_names(function.__code__):
        value = variables.get(first, function.__globals__.get(first))
        for attribute in attributes:
            value = getattr_static(value, attribute, None)
        if _returns_encrypted(value):
            return True
    return False


def _variables(function: FunctionType, args: tuple[Any, ...]) -> dict[str, Any]:
    code = function.__code__
    parameters = code.co_varnames[: code.co_argcount]
    variables = dict(zip(parameters[::-1], (function.__defaults__ or ())[::-1], strict=False))
    for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # The variable has no value yet.
            variables[name] = cell.cell_contents
    return variables | (function.__kwdefaults__ or {}) | dict(zip(parameters, args, strict=False))


def _returns_encrypted(value: Any) -> bool:
    kind = type(value)
    if kind in (staticmethod, classmethod):
        return _returns_encrypted(value.__func__)
    if issubclass(kind, type):  # The objects of other classes are refused without their type.
        return issubclass(value, dict) and bool(encrypted_fields(value))
    is_function = kind in (FunctionType, MethodType, partial)
    function = value if is_function else getattr_static(value, "__wrapped__", None)
    if not (is_function or type(function) is FunctionType):
        return False
    return of_function(function).annotation.is_encrypted


@lru_cache(maxsize=1024)
def _dotted_names(code: CodeType) -> frozenset[tuple[str, ...]]:
    """The variables and attributes that *code* reads: `("bank",)` and `("bank", "iban")`."""
    return frozenset(_read_by(code))


def _read_by(code: CodeType) -> Iterator[tuple[str, ...]]:
    name: tuple[str, ...] = ()
    for each in dis.get_instructions(code):
        if each.opname in ("LOAD_ATTR", "LOAD_METHOD") and name:
            yield (name := (*name, each.argval))
        elif each.opname in ("LOAD_GLOBAL", "LOAD_DEREF") or "LOAD_FAST" in each.opname:
            # Since Python 3.13, one instruction may read two variables.
            for variable in each.argval if type(each.argval) is tuple else (each.argval,):
                yield (name := (variable,))
        elif each.opname != "EXTENDED_ARG":
            name = ()
            if type(each.argval) is CodeType:
                yield from _read_by(each.argval)
