"""Evaluate the annotations of users' functions and classes.

A name that a module imports only under `if TYPE_CHECKING:` is imported when an annotation needs it.
Nothing is added to the module, and nothing else in that block is run.
"""

from __future__ import annotations

import ast
import gc
import inspect
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from typing import Any, TypeVar, get_type_hints

Namespace = Mapping[str, Any]
T = TypeVar("T")


def evaluated(annotation: Any, function: Callable[..., Any]) -> Any:
    """Evaluate one annotation of *function*, so that its other annotations cannot cause an error.

    Raises:
        Exception: the annotation, which may be any expression, raised it.
    """
    original, module = _undecorated(function), module_of(function)
    holder = SimpleNamespace(__annotations__={"it": annotation})
    evaluate = partial(get_type_hints, holder, module, include_extras=True)
    return with_missing_names(evaluate, [_type_parameters(original), module])["it"]


def module_of(function: Callable[..., Any]) -> dict[str, Any]:
    """The namespace in which the annotations of *function* are written."""
    return getattr(_undecorated(function), "__globals__", {})


def hints_of(kind: type) -> dict[str, Any]:
    """The annotations of a class's fields. Empty if one of them cannot be evaluated."""
    class_names = {**vars(kind), kind.__name__: kind, **_type_parameters(kind)}
    try:
        return with_missing_names(
            lambda names: get_type_hints(kind, localns=names or None, include_extras=True),
            [*modules_of(kind), class_names],
        )
    except Exception:  # noqa: BLE001 - An annotation may be any expression.
        return {}


def value_of_alias(alias: Any) -> Any:
    """What a `TypeAliasType` stands for. Before Python 3.12, it names itself in quotes."""
    holder = SimpleNamespace(__annotations__={"it": alias.__value__})
    module = vars(sys.modules.get(alias.__module__, holder))
    alias_names = {alias.__name__: alias, **_type_parameters(alias)}
    try:
        return get_type_hints(holder, module, alias_names, include_extras=True)["it"]
    except NameError:  # Pydantic looks in more places.
        return alias.__value__


def modules_of(kind: type) -> list[Namespace]:
    """The namespaces of the modules that define a class and its bases."""
    modules = (sys.modules.get(base.__module__) for base in kind.__mro__)
    return [vars(module) for module in modules if module is not None]


def with_missing_names(evaluate: Callable[[dict[str, Any]], T], places: list[Namespace]) -> T:
    """Call *evaluate* with the names that it misses, which are looked up in *places*.

    Raises:
        NameError: no place has the name, or imports it for type checkers.
    """
    names: dict[str, Any] = {}
    while True:
        try:
            return evaluate(names)
        except NameError as error:
            if error.name is None or error.name in names:
                raise
            for found in meanings(error.name, places):
                names[error.name] = found
                break
            else:
                raise


def meanings(name: str, places: list[Namespace]) -> Iterator[Any]:
    """What *name* stands for in *places*, or in their imports for type checkers."""
    yield from (place[name] for place in places if name in place)
    for module in places:
        names = {key: module.get(key) for key in ("__name__", "__package__", "__spec__")}
        for statement in _imports_of(name, module):
            # The import may fail in many ways. For example, the package may have only stubs.
            with suppress(Exception):
                exec(compile(ast.Module([statement], []), "<import>", "exec"), names)  # noqa: S102
        if name in names:
            yield names[name]


def syntax_of(source: str) -> ast.Module:
    """`ast.parse`, while no garbage is collected.

    A finalizer may log a traceback, which parses source too. Early releases of Python 3.11 then
    raise `SystemError` here (CPython's issue 106905).
    """
    if not gc.isenabled():
        return ast.parse(source)
    gc.disable()
    try:
        return ast.parse(source)
    finally:
        gc.enable()


def _imports_of(name: str, module: Namespace) -> Iterator[ast.stmt]:
    """The statements under `if TYPE_CHECKING:` that import *name*, without their other names."""
    try:
        tree = syntax_of(inspect.getsource(sys.modules[module["__name__"]]))
    except (KeyError, OSError, TypeError, SyntaxError):  # It has no source, or that has changed.
        return
    for statement in _for_type_checkers(tree.body):
        if isinstance(statement, ast.Import | ast.ImportFrom):
            statement.names = [alias for alias in statement.names if _bound_name(alias) == name]
            if statement.names:
                yield statement


def _bound_name(alias: ast.alias) -> str:
    return (alias.asname or alias.name).split(".")[0]


def _for_type_checkers(statements: Iterable[ast.stmt]) -> Iterator[ast.AST]:
    for block in statements:
        if isinstance(block, ast.If) and ast.unparse(block.test).endswith("TYPE_CHECKING"):
            for statement in block.body:
                yield from ast.walk(statement)


def _undecorated(function: Any) -> Any:
    """The function in whose definition the annotations stand, without decorators."""
    function = inspect.unwrap(function)
    if isinstance(function, partial):
        return _undecorated(function.func)
    return function if inspect.isroutine(function) else inspect.unwrap(type(function).__call__)


def _type_parameters(owner: object) -> Namespace:
    return {param.__name__: param for param in getattr(owner, "__type_params__", ())}
