"""Finds the values that a run gives to a step's function, and replaces them. It does no I/O.

A step starts later than it is made, for example after the loop that has made it. So an inner
function of the handler gets variables of its own, with the values that they have now.
"""

from __future__ import annotations

import asyncio
import inspect
import traceback
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import WRAPPER_ASSIGNMENTS, cached_property, partial
from types import (
    BuiltinMethodType,
    CellType,
    CodeType,
    FrameType,
    FunctionType,
    MethodType,
    ModuleType,
)
from typing import Any

from quorate.conversion.copies import SCALARS
from quorate.worker.context import _awaited_as_current, as_current
from quorate.worker.steps.interpreter import blocks
from quorate.worker.steps.kinds import OBJECT, Call
from quorate.worker.steps.plain_data import is_row, is_unchangeable

_CALLING_IN_TESTS = (as_current.__code__, _awaited_as_current.__code__)
_OF_NONLOCAL = (
    "assigns the handler's variable {!r} with nonlocal, which a replay would not: return the new"
    " value, and assign it in the handler"
)
_OF_HIDDEN = (
    "gets a lambda or an inner function that is compiled or cached, so it could see later values of"
    " the handler's variables: pass a function from the top of a module, and its arguments"
)


class RunningCode:
    """The functions of a run that have not returned. Create it while they are on the stack."""

    def __init__(self, root: object) -> None:
        """*root* is the handler's asyncio task or thread. A test's own `Context` has none."""
        self._root = root

    def around(self, inner: CodeType) -> list[CodeType]:
        """Those that have the function *inner* inside them."""
        if "<" not in (name := inner.co_qualname):  # `<lambda>` or `<locals>`.
            return []
        in_file = (code for code in self._codes if code.co_filename == inner.co_filename)
        return [code for code in in_file if name.startswith(f"{code.co_qualname}.")]

    def is_beside(self, inner: FunctionType) -> bool:
        """Whether one of them is defined beside *inner*, as a handler may be in a test."""
        outer = inner.__qualname__.rpartition(".")[0] + "."
        return any(code.co_qualname.startswith(outer) for code in self._codes)

    @cached_property
    def _codes(self) -> list[CodeType]:
        frames = blocks.of_caller() if self._root else _frames_in_test()
        if isinstance(self._root, asyncio.Task):  # A branch may use the handler's variables.
            frames += blocks.of_task(self._root)
        return [frame.f_code for frame in frames]


class Binding:
    """A copy of a call, in which *replace* has been applied to each value of the run.

    These are the arguments, the object of a method, and the handler's variables in an inner
    function. With *shares_assigned*, a variable that any code assigns with `nonlocal` is left out.
    With *shares_objects*, so is the object of a method or a callable object, unless it is a row.
    """

    mistake: str | None = None  # Why a replay could differ, as the rest of a sentence.

    def __init__(
        self,
        call: Call,
        running: RunningCode,
        replace: Callable[[Any], Any] = lambda value: value,
        *,
        shares_assigned: bool = False,
        shares_objects: bool = False,
    ) -> None:
        self._running = running
        self.values: list[tuple[str, Any]] = []  # Each has its name, unless it is positional.
        self._replace = replace
        self._shares_assigned, self._shares_objects = shares_assigned, shares_objects
        self._functions: dict[FunctionType, FunctionType] = {}
        self.call = self._call(*call)

    def replaced(self, replace: Callable[[Any], Any]) -> Binding:
        """Apply *replace* to the same values."""
        return Binding(self.call, self._running, replace, shares_objects=self._shares_objects)

    def _call(self, work: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Call:
        work = self._value("self", work, is_called=True)
        args = tuple(self._value("", each) for each in args)
        return work, args, {name: self._value(name, each) for name, each in kwargs.items()}

    def _value(self, name: str, value: Any, *, is_called: bool = False) -> Any:
        kind = type(value)
        if kind is FunctionType:
            return self._function(value)
        if kind is partial:
            work, args, kwargs = self._call(value.func, value.args, value.keywords)
            other = partial(work, *args, **kwargs)
            vars(other).update(vars(value))
            return other
        if kind is MethodType or kind is BuiltinMethodType:
            return self._method(value)
        if kind not in SCALARS and callable(value) and (other := self._wrapper(value)) is not value:
            return other
        return self._object(value) if is_called else self._noted(name, value)

    def _object(self, owner: Any) -> Any:
        if is_row(type(owner)):
            return self._noted("self", owner)
        return owner if self._shares_objects else self._noted(OBJECT, owner)

    def _noted(self, name: str, value: Any) -> Any:
        self.values.append((name, replaced := self._replace(value)))
        return replaced

    def _method(self, method: Any) -> Any:
        if method.__self__ is None or issubclass(type(method.__self__), ModuleType | type):
            return method
        owner = self._object(method.__self__)
        if type(method) is MethodType:
            return MethodType(self._wrapped(method.__func__), owner)
        return method if owner is method.__self__ else getattr(owner, method.__name__)

    def _function(self, function: FunctionType) -> FunctionType:
        if function in self._functions:
            return self._functions[function]
        self._functions[function] = function
        if definers := self._running.around(function.__code__):
            return self._inner_function(function, definers)
        if "<" in function.__qualname__ and not self._running.is_beside(function):
            # A function such as `charger_of(customer)` may have returned it, or it may outlive the
            # run. So only those of its variables count that nothing can change.
            assigned = blocks.nonlocal_in(function.__code__)
            fixed = (each for each in _variables(function) if is_unchangeable(each[1]))
            self.values += [(name, value) for name, value in fixed if name not in assigned]
        # Of other code, such as a decorator, only the handler's functions inside it are replaced.
        inner = {name: self._wrapped(value) for name, value in _variables(function)}
        cells = {
            name: CellType(inner[name])
            for name, value in _variables(function)
            if inner.get(name, value) is not value and type(value) not in SCALARS
        }
        return self._with_cells(function, cells) if cells else function

    def _inner_function(self, function: FunctionType, definers: list[CodeType]) -> FunctionType:
        code = function.__code__
        # The other variables outlive the run, such as those of a test around the handler.
        own = {
            name for name in code.co_freevars if any(name not in at.co_freevars for at in definers)
        }
        if own and self._shares_assigned:
            own -= blocks.nonlocal_in(code).union(*map(blocks.nonlocal_in, definers))
        elif own and (assigned := own & blocks.nonlocal_in(code)):
            self.mistake = _OF_NONLOCAL.format(min(assigned))
        variables = {name: value for name, value in _variables(function) if name in own}
        cells = {name: CellType() for name in variables}
        other = self._with_cells(function, cells)  # First, because it may be one of its variables.
        for name, value in variables.items():
            cells[name].cell_contents = self._value(name, value)
        if defaults := function.__defaults__:
            names = code.co_varnames[code.co_argcount - len(defaults) : code.co_argcount]
            other.__defaults__ = tuple(map(self._value, names, defaults))
        if named := function.__kwdefaults__:
            other.__kwdefaults__ = {name: self._value(name, each) for name, each in named.items()}
        return other

    def _with_cells(self, function: FunctionType, cells: dict[str, CellType]) -> FunctionType:
        code = function.__code__
        closure = tuple(map(cells.get, code.co_freevars, function.__closure__ or ()))
        other = FunctionType(code, function.__globals__, None, function.__defaults__, closure)
        for attribute in (*WRAPPER_ASSIGNMENTS, "__dict__", "__kwdefaults__"):
            setattr(other, attribute, getattr(function, attribute))
        self._functions[function] = other
        return other

    def _wrapped(self, value: Any) -> Any:
        """*value*, which belongs to other code, with the handler's functions in it replaced."""
        if type(value) is FunctionType:
            return self._function(value)
        return self._wrapper(value) if callable(value) else value

    def _wrapper(self, wrapper: Any) -> Any:
        """Replace the handler's function in a callable object, such as one of `sync_to_async`."""
        kind = type(wrapper)
        if kind is MethodType or issubclass(kind, type):
            return wrapper
        attributes = getattr(wrapper, "__dict__", {})
        if (inner := attributes.get("__wrapped__")) is None:
            if _is_compiled_inner(wrapper):
                self.mistake = _OF_HIDDEN
            return wrapper
        if (bound := self._wrapped(inner)) is inner:
            return wrapper
        try:
            other = object.__new__(kind)
        except TypeError:  # It is written in C, and keeps the function where it cannot be replaced.
            self.mistake = _OF_HIDDEN
            return wrapper
        vars(other).update({key: bound if at is inner else at for key, at in attributes.items()})
        return other


def _frames_in_test() -> list[FrameType]:
    """The callers up to the handler that a test has called, without the test itself."""
    frames = [frame for frame, _line in traceback.walk_stack(inspect.currentframe())]
    calls = [frame for frame in frames if frame.f_code in _CALLING_IN_TESTS]
    return blocks.of_stack(frames[0], calls[-1]) if calls else blocks.of_caller()


def _variables(function: FunctionType) -> Iterator[tuple[str, Any]]:
    """The variables of outer functions that *function* uses, if they have a value."""
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):
            yield name, cell.cell_contents


def _is_compiled_inner(function: Any) -> bool:
    """Whether Cython, Nuitka or mypyc has compiled it, from a `lambda` or an inner function."""
    kind = type(function)
    is_inner = hasattr(kind, "__code__") and "<" in getattr(function, "__qualname__", "")
    return is_inner or hasattr(kind, "__mypyc_env__")
