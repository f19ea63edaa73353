"""Which defaults of a handler's parameters a generated file may contain.

The file may reach a browser. A value does not show whether it came from the environment, so the
signature's source decides.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable
from decimal import Decimal
from enum import Enum
from typing import Any

from quorate.gateway.conversion.json_schemas import Schema

_ARITHMETIC = (ast.Constant, ast.UnaryOp, ast.BinOp, ast.unaryop, ast.operator)
_EXACT_MAX = 2**53


def written_defaults(function: Callable[..., Any]) -> dict[str, ast.expr | None]:
    """The expressions of the defaults by name, or nothing if the source cannot be read."""
    try:
        source = inspect.getsource(function)
        tree = ast.parse(f"if True:\n{source}" if source[0].isspace() else source)
    except (OSError, TypeError, SyntaxError):
        return {}
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            own = node.args
            last = zip(reversed(own.posonlyargs + own.args), reversed(own.defaults), strict=False)
            named = zip(own.kwonlyargs, own.kw_defaults, strict=True)
            return {each.arg: written for each, written in (*last, *named)}
    return {}


def public_default(value: object, written: ast.expr | None, schema: Schema) -> object:
    """The default as JSON, or None if it may be a secret or may differ between machines."""
    match value, written:
        case Enum() as member, ast.Attribute(attr=name) if name == member.name:
            return member.value if isinstance(member.value, str) else _number(member.value)
        case Decimal(), ast.Call(args=[ast.Constant(value=text)]) if str(text) == str(value):
            return str(value)
        case str() as text, ast.Constant() if not text or _is_choice(text, schema):
            return text
    if written and all(isinstance(each, _ARITHMETIC) for each in ast.walk(written)):
        return _number(value)
    return None


def _number(value: object) -> float | None:
    return value if isinstance(value, int | float) and abs(value) < _EXACT_MAX else None


def _is_choice(text: str, schema: Schema) -> bool:
    choices = schema.get("enum", [schema.get("const")])
    return text in choices or any(_is_choice(text, each) for each in schema.get("anyOf", ()))
