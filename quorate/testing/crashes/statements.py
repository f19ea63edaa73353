"""Makes the functions of some modules call an observer before each of their statements.

It compiles their source again with these calls, and swaps the functions' code until `restore`.
A trace function would not do: coverage and debuggers need it, Python 3.11 cannot give it to threads
that already run, and an exception from it can skip the `__exit__` of a `with` block.
"""

from __future__ import annotations

import ast
import gc
import inspect
import linecache
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from types import CellType, CodeType, FunctionType, ModuleType
from typing import Any

OBSERVER = "__quorate_observer__"  # The global name by which the new code finds its observer.
_WITHOUT_EFFECT = (
    ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef, ast.Import, ast.ImportFrom, ast.Global,
    ast.Nonlocal, ast.Pass, ast.Break, ast.Continue, ast.Try, ast.TryStar,
)  # fmt: skip

Namespace = dict[str, Any]


class Observer:
    """The new code calls *on_line* with a file and a line, and whether that line's block ends."""

    def __init__(self, on_line: Callable[[str, int, bool], None]) -> None:
        self._on_line = on_line

    def before(self, path: str, line: int) -> None:
        """A statement is about to run."""
        self._on_line(path, line, False)

    def inside(self, path: str, line: int) -> _Block:
        """The body of a `with` block is about to run. A transaction would commit at its end."""
        return _Block(lambda: self._on_line(path, line, True))

    def ahead_of(self, path: str, line: int) -> _Block:
        """A block is about to run, after which a `finally` block begins in this line."""
        return _Block(lambda: self.before(path, line))


class Statements:
    """The functions that have got new code. Methods in the file *of_test* count as fakes."""

    def __init__(self, observer: Observer, of_test: str) -> None:
        self._observer = observer
        self._of_test = of_test
        self._originals: dict[FunctionType, CodeType] = {}

    def observe(
        self, handlers: Iterable[Callable[..., Any]], modules: Iterable[ModuleType]
    ) -> None:
        """Observe the functions of *modules*, and of the modules that define *handlers*."""
        own = [each for handler in handlers for each in _written_by_user(handler)]
        given = (*(each.__globals__ for each in own), *map(vars, modules))
        namespaces = {id(each): each for each in given}
        values = [value for each in namespaces.values() for value in each.values()]
        names = {each.get("__name__") for each in namespaces.values()}
        for function in _functions_in([*own, *values], names):
            if id(function.__globals__) in namespaces and function not in self._originals:
                self._swap(function)

    def restore(self) -> None:
        """Give the functions their own code back."""
        while self._originals:
            function, code = self._originals.popitem()
            function.__code__ = code

    def _swap(self, function: FunctionType) -> None:
        code = function.__code__
        path = code.co_filename
        source = "".join(linecache.getlines(path, function.__globals__))
        compiled = _compiled(path, source, has_fakes=path == self._of_test)
        observed = compiled.get((code.co_qualname, code.co_firstlineno))
        if observed is not None and observed.co_freevars == code.co_freevars:
            function.__globals__[OBSERVER] = (
                self._observer
            )  # It stays, for closures made meanwhile.
            self._originals[function], function.__code__ = code, observed


class _Block:
    """Calls *on_end* when its block is left without an exception, also by `return`."""

    def __init__(self, on_end: Callable[[], None]) -> None:
        self._on_end = on_end

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, _error: object, _frames: object) -> None:
        if kind is None:
            self._on_end()


def _written_by_user(handler: Callable[..., Any]) -> list[FunctionType]:
    """The function under the decorators of *handler*, or those that our own function wraps."""
    inner = inspect.unwrap(handler)
    inner = getattr(inner, "__func__", inner)
    is_plain = isinstance(inner, FunctionType) and not _is_ours(inner)
    found = [inner] if is_plain else _functions_in([inner], set())
    return [each for each in found if not _is_ours(each)]


def _is_ours(function: FunctionType) -> bool:
    return str(function.__globals__.get("__name__")).startswith("quorate.")


def _functions_in(values: Iterable[Any], modules: set[Any]) -> Iterator[FunctionType]:
    """Those among *values*, in their closures and decorators, and in the classes of *modules*."""
    seen: dict[int, int] = {}
    found = [(each, 2) for each in values]  # With how many more objects may lie in between.
    while found:
        value, depth = found.pop()
        kind = type(value)  # `isinstance` would evaluate lazy objects.
        if seen.get(id(value), -1) >= depth or issubclass(kind, ModuleType):
            continue
        seen[id(value)] = depth
        if kind is FunctionType:
            yield value
            found += [(each, depth) for each in (*(value.__closure__ or ()), *vars(value).values())]
        elif issubclass(kind, type):
            found += [(each, depth) for each in vars(value).values() if value.__module__ in modules]
        elif kind is CellType or depth:
            found += [(each, depth - (kind is not CellType)) for each in gc.get_referents(value)]


@lru_cache(maxsize=64)
def _compiled(path: str, source: str, *, has_fakes: bool) -> dict[tuple[str, int], CodeType]:
    """The new code of each function in *source*, by its name and first line."""
    tree = ast.parse(source, path)
    _add_calls(tree, path, has_fakes=has_fakes, is_in_function=False)
    flags = ast.PyCF_ALLOW_TOP_LEVEL_AWAIT  # As in a notebook.
    codes = [compile(ast.fix_missing_locations(tree), path, "exec", flags, dont_inherit=True)]
    for code in codes:
        codes += [each for each in code.co_consts if isinstance(each, CodeType)]
    # Several lambdas may share a line, and none has statements.
    return {(e.co_qualname, e.co_firstlineno): e for e in codes if not e.co_name.startswith("<")}


def _add_calls(node: ast.AST, path: str, *, has_fakes: bool, is_in_function: bool) -> None:
    if isinstance(node, ast.ClassDef) and has_fakes:
        return
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        is_in_function = not isinstance(node, ast.ClassDef)
    cleanup = getattr(node, "finalbody", ())  # A crash in it would keep the test's locks taken.
    for child in ast.iter_child_nodes(node):
        if child not in cleanup:
            _add_calls(child, path, has_fakes=has_fakes, is_in_function=is_in_function)
    for name in ("body", "orelse") if is_in_function else ():
        if isinstance(block := getattr(node, name, None), list):
            setattr(node, name, [new for each in block for new in _observed(each, path)])


def _observed(statement: ast.stmt, path: str) -> list[ast.stmt]:
    def call(method: str, line: int = statement.lineno) -> ast.Call:
        function = ast.Attribute(ast.Name(OBSERVER, ast.Load()), method, ast.Load())
        return ast.Call(function, [ast.Constant(path), ast.Constant(line)], [])

    def placed(new: ast.stmt) -> ast.stmt:
        new.lineno = new.end_lineno = statement.lineno
        new.col_offset = new.end_col_offset = statement.col_offset
        return new

    def wrap(block: list[ast.stmt], manager: ast.Call) -> None:
        block[:] = [placed(ast.With([ast.withitem(manager)], block[:]))]

    if isinstance(statement, ast.With | ast.AsyncWith):
        wrap(statement.body, call("inside"))
    elif isinstance(statement, ast.Try | ast.TryStar) and statement.finalbody:
        wrap(statement.orelse or statement.body, call("ahead_of", statement.finalbody[0].lineno))
    is_docstring = isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant)
    if is_docstring or isinstance(statement, _WITHOUT_EFFECT):
        return [statement]
    return [placed(ast.Expr(call("before"))), statement]
