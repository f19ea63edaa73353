"""Which defaults of parameters and fields a generated file may contain.

The file may reach a browser, so it must have no secrets. A value does not show whether it came from
the environment, so this module reads the source code, and allows only defaults that are literals.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from enum import Enum
from functools import cache
from typing import Any, get_type_hints

from quorate.conversion.encryption.places import has_encrypted
from quorate.conversion.json_schemas import Schema

_ARITHMETIC = (ast.Constant, ast.UnaryOp, ast.BinOp, ast.unaryop, ast.operator)
_LITERALS = (*_ARITHMETIC, ast.List, ast.Tuple, ast.Set, ast.Dict, ast.Load, ast.keyword)
_VALUE_CLASSES = ("Decimal", "date", "datetime", "time", "timedelta", "UUID", "Path", "frozenset")
_EXACT_MAX = 2**53  # JavaScript rounds integers from here on.


def default_sources(function: Callable[..., Any]) -> dict[str, ast.expr | None]:
    """The expressions of the defaults by name, or nothing if the source cannot be read."""
    for node in _nodes_of(function):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            args = node.args
            positional = args.posonlyargs + args.args
            last = zip(reversed(positional), reversed(args.defaults), strict=False)
            named = zip(args.kwonlyargs, args.kw_defaults, strict=True)
            return {arg.arg: source for arg, source in (*last, *named)}
    return {}


def public_default(value: object, source: ast.expr | None, schema: Schema) -> object:
    """The default as JSON, or None if it may be a secret or may differ between machines."""
    match value, source:
        case Enum() as member, ast.Attribute(attr=name) if name == member.name:
            return member.value if isinstance(member.value, str) else _number(member.value)
        case Decimal(), ast.Call(args=[ast.Constant(value=text)]) if str(text) == str(value):
            return str(value)
        case str() as text, ast.Constant() if not text or _is_choice(text, schema):
            return text
    if source and all(isinstance(node, _ARITHMETIC) for node in ast.walk(source)):
        return _number(value)
    return None


def is_public_field(owner: type, name: str, value: object) -> bool:
    """Whether the class spells this default out, and the field is not encrypted."""
    by_class = map(_fields_of, owner.__mro__)
    declared = next((fields[name] for fields in by_class if name in fields), None)
    if declared is None:  # Without the source, only None is surely no secret.
        return value is None
    is_encrypted = "Encrypted" in ast.unparse(declared.annotation)
    with suppress(NameError, TypeError, AttributeError):  # An alias may stand for it.
        is_encrypted |= has_encrypted(get_type_hints(owner, include_extras=True).get(name))
    source: ast.expr | None = declared.value
    # The default may be inside `Field(...)`, which is either assigned or part of the annotation.
    candidates = [source] if source else ast.walk(declared.annotation)
    for call in candidates:
        if isinstance(call, ast.Call) and _callee_name(call) in ("Field", "field"):
            named = [keyword.value for keyword in call.keywords if keyword.arg == "default"]
            source = next(iter(call.args + named), source)
    if source is None or (is_encrypted and value):  # An empty value reveals nothing.
        return False
    return _is_literal(source, value)


def _is_literal(node: ast.AST, value: object) -> bool:
    if isinstance(node, ast.Attribute):
        items = value if isinstance(value, list | tuple) else [value]
        return any(isinstance(item, Enum) and item.name == node.attr for item in items)
    if isinstance(node, ast.Call) and _callee_name(node) in _VALUE_CLASSES:
        args: list[ast.AST] = [*node.args, *node.keywords]
        # Without arguments, only an empty value is a literal: `time()` may read the clock.
        return bool(args or not value) and all(_is_literal(arg, value) for arg in args)
    parts = ast.iter_child_nodes(node)
    return isinstance(node, _LITERALS) and all(_is_literal(part, value) for part in parts)


def _callee_name(call: ast.Call) -> str:
    return ast.unparse(call.func).rpartition(".")[2]


@cache
def _fields_of(owner: type) -> dict[str, ast.AnnAssign | None]:
    """The declarations of the class's own fields. None if the source does not show one."""
    fields: dict[str, ast.AnnAssign | None] = {}
    with suppress(NameError):
        fields = dict.fromkeys(inspect.get_annotations(owner))
    body = next((node.body for node in _nodes_of(owner) if isinstance(node, ast.ClassDef)), [])
    assignments = (node for node in body if isinstance(node, ast.AnnAssign))
    return fields | {ast.unparse(node.target): node for node in assignments}


def _nodes_of(definition: Callable[..., Any]) -> list[ast.AST]:
    try:
        source = inspect.getsource(definition)
        # An indented definition, such as a method, can be parsed only inside a block.
        return list(ast.walk(ast.parse(f"if True:\n{source}" if source[0].isspace() else source)))
    except (OSError, TypeError, SyntaxError):
        return []


def _number(value: object) -> float | None:
    return value if isinstance(value, int | float) and abs(value) < _EXACT_MAX else None


def _is_choice(text: str, schema: Schema) -> bool:
    choices = schema.get("enum", [schema.get("const")])
    return text in choices or any(_is_choice(text, option) for option in schema.get("anyOf", ()))
