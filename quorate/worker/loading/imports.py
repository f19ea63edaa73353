"""Finds the modules of an application that some of its modules import, directly or not.

It reads import statements, because `from shop.database import engine` leaves no trace of the module
in the importer, and `sys.modules` also has what other tests have imported. It imports nothing.
"""

from __future__ import annotations

import ast
import inspect
import re
import sys
import sysconfig
import warnings
from collections.abc import Collection, Iterable, Iterator
from functools import cache
from importlib.util import resolve_name
from pathlib import Path
from types import ModuleType
from typing import Any, TypeGuard

from quorate.conversion.hints import syntax_of

_INSTALLED = frozenset({"site-packages", "dist-packages"})
_TEST = re.compile(r"test_.*|.*_test|conftest")


def with_imported(names: Iterable[str], *, without: Collection[str] = ()) -> list[str]:
    """Return *names*, and the names of the application's loaded modules that they import.

    The application consists of the packages of *names*, and of all that is neither installed in
    `site-packages` nor a part of Python or Quorate. Other tests do not belong to it.
    The modules *without* are left out, with all that only they import.
    """
    modules = list(dict.fromkeys(names))
    packages = {name.partition(".")[0] for name in modules}
    seen = {*modules, *without}
    modules = [name for name in modules if name not in without]
    for importer in modules:  # The list grows.
        module = sys.modules.get(importer)
        if not _is_loaded(module) or _is_quorate(module):
            continue
        for name in _with_packages((importer, *_imported_by(module))):
            if name not in seen:
                seen.add(name)
                if _is_of_application(name, packages):
                    modules.append(name)
    return modules


def of_application(names: Iterable[str]) -> list[str]:
    """All loaded modules of the application of *names*, however they were imported."""
    packages = {name.partition(".")[0] for name in names}
    return [name for name in list(sys.modules) if _is_of_application(name, packages)]


def values_in(module_names: Iterable[str]) -> list[Any]:
    """The values at the top level of these loaded modules, each once."""
    namespaces = (getattr(sys.modules.get(name), "__dict__", {}) for name in module_names)
    by_id = {id(value): value for namespace in namespaces for value in list(namespace.values())}
    return list(by_id.values())


def referred_to_by(name: str) -> list[object]:
    """The values that a module imports anywhere, or uses as module attributes, like `db.pool`."""
    module = sys.modules.get(name)
    if not _is_loaded(module) or _is_quorate(module):
        return []
    places = (dotted.rpartition(".") for dotted in _imported_by(module))
    imported = [(last, _global_of(sys.modules.get(parent), last)) for parent, _, last in places]
    namespace = dict(imported) | vars(module)

    def value_of(node: ast.AST) -> object:
        if isinstance(node, ast.Attribute):
            return _global_of(value_of(node.value), node.attr)
        return namespace.get(node.id) if isinstance(node, ast.Name) else None

    attributes = (node for node in ast.walk(_tree_of(module)) if isinstance(node, ast.Attribute))
    return [*(value for _, value in imported), *map(value_of, attributes)]


def _global_of(module: object, name: str) -> object:
    return vars(module).get(name) if _is_loaded(module) else None


def _is_of_application(name: str, packages: set[str]) -> bool:
    module = sys.modules.get(name)
    if not _is_loaded(module) or _is_quorate(module) or _is_test(name):
        return False
    if name.partition(".")[0] in packages:
        return True
    return is_application_file(vars(module).get("__file__"))


def is_application_file(file: object) -> bool:
    """Whether this is a path outside `site-packages` and Python's library."""
    if not isinstance(file, str):
        return False
    path = Path(file)
    return _INSTALLED.isdisjoint(path.parts) and not path.is_relative_to(_standard_library())


def _is_loaded(module: object) -> TypeGuard[ModuleType]:
    """Whether this is a loaded module. Reading a lazy module's namespace would import it."""
    return issubclass(type(module), ModuleType) and "Lazy" not in type(module).__name__


def _is_quorate(module: ModuleType) -> bool:
    return module.__name__.partition(".")[0] == "quorate"


def _is_test(name: str) -> bool:
    return "pytest" in sys.modules and _TEST.fullmatch(name.rpartition(".")[2]) is not None


@cache
def _standard_library() -> str:
    return sysconfig.get_path("stdlib")


def _with_packages(names: Iterable[str]) -> Iterator[str]:
    """Importing `shop.orders.views` also imports `shop` and `shop.orders`."""
    for name in names:
        parts = name.split(".")
        yield from (".".join(parts[: end + 1]) for end in range(len(parts)))


@cache
def _imported_by(module: ModuleType) -> tuple[str, ...]:
    """The full names in the module's import statements. Some of them are not those of modules."""
    # A function such as `create_app` may have run. In a test's file, it would be another test.
    statements = _imports_in(_tree_of(module), in_functions=not _is_test(module.__name__))
    return tuple(name for node in statements for name in _names_in(node, module.__package__))


def _tree_of(module: ModuleType) -> ast.AST:
    try:
        with warnings.catch_warnings(action="ignore"):  # The import has shown them.
            return syntax_of(inspect.getsource(module))
    except (OSError, TypeError, SyntaxError, ValueError):  # It has no source, or that has changed.
        return ast.Module([], [])


def _imports_in(node: ast.AST, *, in_functions: bool) -> Iterator[ast.Import | ast.ImportFrom]:
    is_for_types = isinstance(node, ast.If) and _is_type_checking(node.test)
    for child in getattr(node, "orelse", ()) if is_for_types else ast.iter_child_nodes(node):
        if isinstance(child, ast.Import | ast.ImportFrom):
            yield child
        elif isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef) and not in_functions:
            continue
        elif not isinstance(child, ast.expr):
            yield from _imports_in(child, in_functions=in_functions)


def _is_type_checking(test: ast.expr) -> bool:
    return getattr(test, "id", getattr(test, "attr", None)) == "TYPE_CHECKING"


def _names_in(statement: ast.Import | ast.ImportFrom, package: str | None) -> list[str]:
    if isinstance(statement, ast.Import):
        return [alias.name for alias in statement.names]
    try:
        base = resolve_name("." * statement.level + (statement.module or ""), package)
    except ImportError:  # A relative import outside a package.
        return []
    return [f"{base}.{alias.name}" for alias in statement.names]
