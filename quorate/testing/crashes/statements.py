"""Makes the functions of the project call an observer before each statement and between calls.

It compiles their source again with these calls, and swaps the functions' code until `restore`.
A trace function would not do: coverage and debuggers need it, Python 3.11 cannot give it to threads
that already run, and an exception from it can skip the `__exit__` of a `with` block.
"""

from __future__ import annotations

import ast
import builtins
import linecache
import warnings
import weakref
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from types import CodeType, FunctionType
from typing import Any, NamedTuple, TypeVar

from quorate.testing.crashes import holdings
from quorate.testing.crashes.points import Call, Moment

# The built-in name by which the new code finds its observer. SQLAlchemy would take a global for a
# parameter of the query, in a function that it analyses.
OBSERVER = "__quorate_observer__"
_WITHOUT_EFFECT = (
    ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef, ast.Import, ast.ImportFrom, ast.Global,
    ast.Nonlocal, ast.Pass, ast.Break, ast.Continue, ast.Try, ast.TryStar,
)  # fmt: skip
_COMPREHENSIONS = ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp
_PURE = {
    "abs", "bool", "context.get", "ctx.get", "enumerate", "float", "getattr", "hasattr", "int",
    "isinstance", "len", "range", "repr", "round", "str", "super", "type", "zip",
}  # fmt: skip

N = TypeVar("N", bound=ast.AST)
T = TypeVar("T")


class Observer(NamedTuple):
    """The new code calls *on_line* with a file, a line, and what is about to happen there.

    It calls *on_use* with an object and the name of a method, and gets the object to use.
    """

    on_line: Callable[[str, int, Moment, Call | None], None]
    on_use: Callable[[Any, str], Any]

    def at(self, path: str, line: int, moment: str) -> None:
        """The code has come to the `Moment` with this name."""
        self.on_line(path, line, Moment[moment], None)

    def returned(self, path: str, line: int, moment: str, number: int, name: str, value: T) -> T:
        """A call has returned *value*, and its statement has more to do."""
        self.on_line(path, line, Moment[moment], Call(number, name))
        return value

    def using(self, _path: str, _line: int, method: str, receiver: object) -> Any:
        """The code looks up a method that locks or connections have."""
        return self.on_use(receiver, method)

    def entering(self, path: str, line: int, manager: object) -> object:
        """A `with` block is about to enter *manager*. Watch its exit, if a kill may differ."""
        kind = type(manager)
        leave = getattr(kind, "__exit__", None) or getattr(kind, "__aexit__", None)
        frame = holdings.generator_frame(manager)
        code = getattr(leave, "__code__", None) if frame is None else frame.f_code
        is_observed = code is not None and OBSERVER in code.co_names
        if leave is None or is_observed or holdings.is_harmless(manager):
            return manager
        return _Manager(self, path, line, manager)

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
        setattr(builtins, OBSERVER, self._observer)  # It stays, for closures made meanwhile.
        source = "".join(linecache.getlines(path, new[0].__globals__))
        compiled = _compiled(path, source, has_fakes=path == self._of_test)
        for function in new:
            code = self._originals[weakref.ref(function)] = function.__code__
            observed = compiled.get((code.co_qualname, code.co_firstlineno))
            if observed is not None and observed.co_freevars == code.co_freevars:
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
        if kind is None:
            self.observer.at(self.path, self.line, Moment.END.name)


class _Manager(NamedTuple):
    """Stands for a library's context manager, and announces its exit."""

    observer: Observer
    path: str
    line: int
    manager: Any

    def __enter__(self) -> Any:
        return type(self.manager).__enter__(self.manager)

    def __aenter__(self) -> Any:
        return type(self.manager).__aenter__(self.manager)

    def __exit__(self, *raised: object) -> Any:
        self.observer.at(self.path, self.line, Moment.EXIT.name)
        return type(self.manager).__exit__(self.manager, *raised)

    def __aexit__(self, *raised: object) -> Any:
        self.observer.at(self.path, self.line, Moment.EXIT.name)
        return type(self.manager).__aexit__(self.manager, *raised)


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
    if isinstance(statement, ast.Try | ast.TryStar) and statement.finalbody:
        # `finally: body` becomes `finally: try: observer.at(…) finally: body`, so that the body
        # still runs if the observer raises.
        # All new code has the block's first line, so that coverage sees the original's branches.
        first = statement.finalbody[0]
        start = _call("at", path, first, Moment.FINALLY.name)
        statement.finalbody = [_placed(ast.Try([start], [], [], statement.finalbody), first)]
    is_docstring = isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant)
    if is_docstring or isinstance(statement, _WITHOUT_EFFECT):
        return [statement]
    start = _call("at", path, statement, moment.name)
    has_effects = any(map(_may_have_effect, _parts(statement)))
    _Expressions(statement, path, moment).generic_visit(statement)
    if isinstance(statement, ast.With | ast.AsyncWith):
        _observe_block(statement, path, moment)
    elif isinstance(statement, ast.While) and has_effects:
        # The observer returns None, so `while observer.at(…) or test` announces each test.
        statement.test = _placed(ast.BoolOp(ast.Or(), [start.value, statement.test]), statement)
        return [statement]
    return [start, statement]


def _observe_block(statement: ast.With | ast.AsyncWith, path: str, moment: Moment) -> None:
    """`with a: body` becomes `with observer.entering(…, a): with observer.inside(…): body`."""
    for item in statement.items:
        item.context_expr = _call("entering", path, item.context_expr, item.context_expr).value
    if moment is Moment.STATEMENT:
        manager = ast.withitem(_call("inside", path, statement).value)
        statement.body = [_placed(ast.With([manager], statement.body), statement)]


class _Expressions(ast.NodeTransformer):
    """Instruments the expressions of one statement, without its blocks and its lambdas."""

    def __init__(self, statement: ast.stmt, path: str, moment: Moment) -> None:
        self._path, self._moment = path, moment
        self._numbers: Counter[int] = Counter()  # How many calls in each line have a point.
        self._names = {call: _name_of(call) for call in _followed_calls(statement)}

    def visit(self, node: ast.AST) -> ast.AST:
        if isinstance(node, ast.stmt | ast.pattern):
            return node
        if isinstance(node, ast.Lambda):  # Libraries such as SQLAlchemy analyse their code.
            if not _followed_calls(node) and not any(map(_has_rounds, _parts(node))):
                return node
            return _call("returned", self._path, node, Moment.LAMBDA.name, 0, "", node).value
        has_rounds = _has_rounds(node)
        self.generic_visit(node)
        if has_rounds and isinstance(node, _COMPREHENSIONS):
            moment = Moment.ROUND if self._moment is Moment.STATEMENT else self._moment
            for loop in node.generators:
                # The call returns None, so the added filter `if not call` lets every item pass.
                call = _call("at", self._path, node, moment.name).value
                loop.ifs.insert(0, _placed(ast.UnaryOp(ast.Not(), call), node))
        elif isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Load):
            if node.attr in (*holdings.LOCK_METHODS, *holdings.DATABASE_METHODS):
                node.value = _call("using", self._path, node, node.attr, node.value).value
        elif isinstance(node, ast.expr) and node in self._names:
            self._numbers[node.lineno] += 1
            details = self._moment.name, self._numbers[node.lineno], self._names[node]
            return _call("returned", self._path, node, *details, node).value
        return node


def _parts(node: ast.AST) -> Iterator[ast.AST]:
    """All nodes within *node*, without its blocks and its lambdas. Inner ones come first."""
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, ast.stmt | ast.Lambda):
            yield from _parts(child)
            yield child


def _followed_calls(node: ast.AST) -> list[ast.AST]:
    """The calls in *node* after which it may make another, or assign to an item or an attribute."""
    parts = list(_parts(node))
    awaited = {part.value for part in parts if isinstance(part, ast.Await)}
    calls = [part for part in parts if _may_have_effect(part) and part not in awaited]
    targets = (part for part in parts if isinstance(part, ast.Subscript | ast.Attribute))
    if not calls or any(not isinstance(target.ctx, ast.Load) for target in targets):
        return calls
    # A call that encloses all others is the last. Otherwise the order depends on the operators.
    return calls[:-1] if set(calls) <= set(ast.walk(calls[-1])) else calls


def _may_have_effect(node: ast.AST) -> bool:
    if isinstance(node, ast.Call):
        return ast.unparse(node.func) not in _PURE
    return isinstance(node, ast.Await)


def _name_of(call: ast.AST) -> str:
    """The last name in a call, such as `create` for `await invoices.create(order)`."""
    while isinstance(call, ast.Await | ast.Call):
        call = call.value if isinstance(call, ast.Await) else call.func
    return call.attr if isinstance(call, ast.Attribute) else ast.unparse(call)


def _has_rounds(node: ast.AST) -> bool:
    """Whether it is a comprehension whose rounds call or await something."""
    if not isinstance(node, _COMPREHENSIONS):
        return False
    once = set(ast.walk(node.generators[0].iter))
    return any(isinstance(part, ast.Call | ast.Await) for part in set(ast.walk(node)) - once)


def _call(method: str, path: str, at: ast.stmt | ast.expr, *more: str | int | ast.expr) -> ast.Expr:
    """Build a call of the `Observer`'s *method*, at the source position of *at*."""
    observer = _placed(ast.Name(OBSERVER, ast.Load()), at)
    function = _placed(ast.Attribute(observer, method, ast.Load()), at)
    values: tuple[str | int | ast.expr, ...] = (path, at.lineno, *more)
    arguments = [
        value if isinstance(value, ast.expr) else _placed(ast.Constant(value), at)
        for value in values
    ]
    return _placed(ast.Expr(_placed(ast.Call(function, arguments, []), at)), at)


def _placed(new: N, at: ast.stmt | ast.expr) -> N:
    """Give a *new* node the source position at which *at* begins, and return the node."""
    line, column = at.lineno, at.col_offset
    vars(new).update(lineno=line, end_lineno=line, col_offset=column, end_col_offset=column)
    return new
