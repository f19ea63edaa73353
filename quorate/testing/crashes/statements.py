"""Makes the functions of the project call an observer before each statement and iteration.

It compiles their source again with these calls, and swaps the functions' code until `restore`.
A trace function would not do: coverage and debuggers need it, Python 3.11 cannot give it to threads
that already run, and an exception from it can skip the `__exit__` of a `with` block.
"""

from __future__ import annotations

import ast
import builtins
import linecache
import re
import warnings
import weakref
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from types import CodeType, FunctionType
from typing import NamedTuple, TypeVar

from quorate.testing.crashes.points import Moment

OBSERVER = "__quorate_observer__"  # The global name by which the new code finds its observer.
_WITHOUT_EFFECT = (
    ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef, ast.Import, ast.ImportFrom, ast.Global,
    ast.Nonlocal, ast.Pass, ast.Break, ast.Continue, ast.Try, ast.TryStar,
)  # fmt: skip
_COMPREHENSIONS = ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp
_LAZY = ast.Lambda, ast.GeneratorExp
# The ends of the names of functions that write a file, and of those that do so in some modes.
_WRITES = re.compile(
    r"(write_(text|bytes)|shutil\.(copy|move)|copy(2|file|fileobj|tree)|(make|unpack)_archive"
    r"|extractall|urlretrieve|NamedTemporaryFile|to_(csv|excel|parquet|pickle))$"
)
_OPENS = re.compile(r"(open|File)$")
# An argument that is a literal mode for writing, such as 'wb' or 'w:gz', or a mode in a variable.
_WRITING_MODE = re.compile(
    r"(mode=)?'[rbt]*[wax+][bt+]*([:|]\w*)?'|mode=[^'].*|.*mode", re.IGNORECASE
)

N = TypeVar("N", bound=ast.AST)
T = TypeVar("T")


class Observer(NamedTuple):
    """The new code calls *on_line* with a file, a line, and what is about to happen there."""

    on_line: Callable[[str, int, Moment], None]

    def at(self, path: str, line: int, moment: str) -> None:
        """The code has come to the `Moment` with this name."""
        self.on_line(path, line, Moment[moment])

    def passing(self, path: str, line: int) -> Callable[[T], T]:
        """An identity function for an argument that has come from another call."""

        def announced(argument: T) -> T:
            self.on_line(path, line, Moment.ARGUMENT)
            return argument

        return announced

    def inside(self, path: str, line: int) -> _Block:
        """The body of a `with` block is about to run. A transaction would commit at its end."""
        return _Block(self, path, line)


class Statements:
    """Instruments and restores functions. Methods in the file *of_test* are fakes, and stay."""

    def __init__(self, observer: Observer, of_test: str) -> None:
        self._observer = observer
        self._of_test = of_test
        # The references are weak, because a closure may hold the connection of a dead run.
        self._originals: dict[weakref.ref[FunctionType], CodeType] = {}

    def observe(self, path: str, functions: Iterable[FunctionType]) -> None:
        """Observe these functions of the file *path*."""
        new = [function for function in functions if weakref.ref(function) not in self._originals]
        if not new:
            return
        source = "".join(linecache.getlines(path, new[0].__globals__))
        compiled = _compiled(path, source, has_fakes=path == self._of_test)
        for function in new:
            code = self._originals[weakref.ref(function)] = function.__code__
            observed = compiled.get((code.co_qualname, code.co_firstlineno))
            if observed is not None and observed.co_freevars == code.co_freevars:
                # The observer stays, for closures made meanwhile.
                function.__globals__[OBSERVER] = self._observer
                function.__code__ = observed

    def restore(self) -> None:
        """Give the functions their own code back."""
        while self._originals:
            reference, code = self._originals.popitem()
            if (function := reference()) is not None and function.__code__ is not code:
                function.__code__ = code


class _Block(NamedTuple):
    observer: Observer
    path: str
    line: int

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, _error: object, _frames: object) -> None:
        self.observer.on_line(self.path, self.line, Moment.END if kind is None else Moment.EXIT)


@cache
def _compiled(path: str, source: str, *, has_fakes: bool) -> dict[tuple[str, int], CodeType]:
    """The new code of each function in *source*, by its name and first line."""
    with warnings.catch_warnings(action="ignore"):  # The import has given these warnings.
        tree = ast.parse(source, path)
        _add_calls(tree, path, has_fakes=has_fakes, moment=None)
        flags = ast.PyCF_ALLOW_TOP_LEVEL_AWAIT  # As in a notebook.
        codes = [compile(tree, path, "exec", flags, dont_inherit=True)]
    for code in codes:  # The list grows, so this reaches nested functions at any depth.
        codes += [const for const in code.co_consts if isinstance(const, CodeType)]
    # Several lambdas may share a line, and none has statements.
    named = [code for code in codes if not code.co_name.startswith("<")]
    return {(code.co_qualname, code.co_firstlineno): code for code in named}


def _add_calls(node: ast.AST, path: str, *, has_fakes: bool, moment: Moment | None) -> None:
    """Announce each statement in *node* as *moment*, which is None outside of functions."""
    if isinstance(node, ast.ClassDef):
        if has_fakes:
            return
        moment = None
    elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
        moment = None if node.name == "__del__" else Moment.STATEMENT  # It cannot raise.
    for name in ("body", "orelse", "finalbody", "handlers", "cases"):
        block = getattr(node, name, [])
        inner = Moment.CLEANUP if moment and name == "finalbody" else moment
        for child in block:
            _add_calls(child, path, has_fakes=has_fakes, moment=inner)
        if inner and name not in ("handlers", "cases"):  # Those list clauses, not statements.
            block[:] = [new for statement in block for new in _observed(statement, path, inner)]


def _observed(statement: ast.stmt, path: str, moment: Moment) -> list[ast.stmt]:
    """Instrument *statement* in place, and return it with the observer calls that precede it."""
    if isinstance(statement, ast.With | ast.AsyncWith) and moment is Moment.STATEMENT:
        # `with a: body` becomes `with a: with observer.inside(…): body`.
        manager = ast.withitem(_call("inside", path, statement).value)
        statement.body = [_placed(ast.With([manager], statement.body), statement)]
    elif isinstance(statement, ast.Try | ast.TryStar) and statement.finalbody:
        # `finally: body` becomes `finally: try: observer.at(…) finally: body`, so that the body
        # still runs if the observer raises.
        # All new code has the block's first line, so that coverage sees the original's branches.
        first = statement.finalbody[0]
        start = _call("at", path, first, Moment.FINALLY.name)
        statement.finalbody = [_placed(ast.Try([start], [], [], statement.finalbody), first)]
    is_docstring = isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant)
    if is_docstring or isinstance(statement, _WITHOUT_EFFECT):
        return [statement]
    calls = [_call("at", path, statement, moment.name)]
    for node in list(_parts(statement)):
        if isinstance(node, ast.Call) and _writes_file(node):
            calls.append(_call("at", path, node, Moment.WRITE.name))
        elif isinstance(node, _COMPREHENSIONS):
            _observe_rounds(node, path, Moment.ROUND if moment is Moment.STATEMENT else moment)
        if isinstance(node, ast.Call) and moment is Moment.STATEMENT and _may_have_effect(node):
            node.args = [_observed_argument(argument, path) for argument in node.args]
            for keyword in node.keywords:
                keyword.value = _observed_argument(keyword.value, path)
    return [*calls, statement]


def _parts(node: ast.AST) -> Iterator[ast.AST]:
    """All nodes within *node*, without the statements of its blocks. Inner ones come first."""
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, ast.stmt):
            yield from _parts(child)
            yield child


def _may_have_effect(node: ast.AST) -> bool:
    """Whether it is a call, other than one of a class or a built-in function."""
    if not isinstance(node, ast.Call):
        return False
    name = ast.unparse(node.func)
    return not (hasattr(builtins, name) or name.rpartition(".")[2][:1].isupper())


def _observed_argument(value: ast.expr, path: str) -> ast.expr:
    """Announce the place between two effects, as in `save(receipt=charge())`."""
    if isinstance(value, ast.Starred):
        value.value = _observed_argument(value.value, path)
    elif not isinstance(value, _LAZY) and any(map(_may_have_effect, ast.walk(value))):
        return _placed(ast.Call(_call("passing", path, value).value, [value], []), value)
    return value


def _writes_file(call: ast.Call) -> bool:
    name = ast.unparse(call.func)
    arguments = map(ast.unparse, [*call.args, *call.keywords])
    if _OPENS.search(name) and any(map(_WRITING_MODE.fullmatch, arguments)):
        return True
    return _WRITES.search(name) is not None


def _observe_rounds(
    node: ast.ListComp | ast.SetComp | ast.DictComp | ast.GeneratorExp, path: str, moment: Moment
) -> None:
    """Announce each round, as in a `for` loop, unless no round calls or awaits anything."""
    once = set(ast.walk(node.generators[0].iter))
    if any(isinstance(part, ast.Call | ast.Await) for part in set(ast.walk(node)) - once):
        for loop in node.generators:
            # The call returns None, so the added filter `if not call` lets every item pass.
            call = _call("at", path, node, moment.name).value
            loop.ifs.insert(0, _placed(ast.UnaryOp(ast.Not(), call), node))


def _call(method: str, path: str, at: ast.stmt | ast.expr, *more: str) -> ast.Expr:
    """Build a call of the `Observer`'s *method*, at the source position of *at*."""
    observer = _placed(ast.Name(OBSERVER, ast.Load()), at)
    function = _placed(ast.Attribute(observer, method, ast.Load()), at)
    values: tuple[str | int, ...] = (path, at.lineno, *more)
    arguments: list[ast.expr] = [_placed(ast.Constant(value), at) for value in values]
    return _placed(ast.Expr(_placed(ast.Call(function, arguments, []), at)), at)


def _placed(new: N, at: ast.stmt | ast.expr) -> N:
    """Give a *new* node the source position at which *at* begins, and return the node."""
    line, column = at.lineno, at.col_offset
    vars(new).update(lineno=line, end_lineno=line, col_offset=column, end_col_offset=column)
    return new
