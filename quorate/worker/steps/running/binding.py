"""Keeps a step's function from seeing what the handler does after `context.step`. It does no I/O.

A step starts later than it is made, for example after the loop that has made it. So an inner
function gets variables of its own. Data may be too large to copy, so a change to it fails the task.
"""

from __future__ import annotations

import asyncio
import dis
from functools import WRAPPER_ASSIGNMENTS, cached_property, lru_cache, partial
from types import BuiltinMethodType, CellType, CodeType, FrameType, FunctionType
from typing import Any

from quorate.conversion.copies import SCALARS
from quorate.worker.context import GiveUp
from quorate.worker.steps.core.journal import base_of
from quorate.worker.steps.interpreter import blocks
from quorate.worker.steps.kinds import Call, Part, Single
from quorate.worker.steps.matching import callers, inputs, marks
from quorate.worker.steps.running import arguments

_CODES_MAX = 1_024
_NO_VALUE = object()


def bind(step: Single) -> None:
    """Bind the call of a new function. Call it while the code that makes *step* is on the stack."""
    work, args, kwargs = step.call
    is_global = type(work) is FunctionType and "<" not in work.__qualname__
    if is_global and SCALARS.issuperset(map(type, (*args, *kwargs.values()))):
        return
    workflow, replay = step.workflow, step.workflow.replay
    is_by_number = replay.phases.steps != "loading" and replay.matching.mode != "inputs"
    if is_by_number and (saved := replay.saved.get(step.name)) and saved.position is not None:
        return  # Its function will not run.
    binder = _Binder(None if workflow.engine is None else workflow.engine.branches.root)
    step.call = binder.call(step.call)
    if workflow.engine is not None:
        step.variables = binder.cells + [cell for _, cell, _ in binder.shared]
        copies = arguments.first_copies(step, binder.values)
        step.is_result_dropped = bool(copies) and callers.drops_result()
        if copies or binder.shared:
            workflow.prepared[step] = copies, binder.shared


def check(awaited: Part) -> None:
    """Fail the task if the handler has changed the inputs of a step before this first wait."""
    workflow = awaited.workflow
    for step in awaited.singles():
        copies, shared = workflow.prepared.pop(step, ((), ()))
        changes = [
            f"a {type(part).__name__} of it has changed: give it a copy, or only its own item"
            for part, _, before in copies
            if arguments.differs(part, before) and not arguments.has_only_new_keys(part, before)
        ] + [
            f"its variable {name!r} has changed: bind that, as in `lambda {name}={name}: …`"
            for name, cell, value in shared
            if _value_of(cell) is not value
        ]
        if changes and workflow.replay.phases.lease != "ended":
            text = f"the step {base_of(step.name)!r} starts only when you wait for it, and by then"
            with workflow.lock:
                workflow.replay.fail(GiveUp(f"{text} {changes[0]}"))


class _Binder:
    """Copies the inner functions of one call, each with the present values of its variables."""

    def __init__(self, root: object) -> None:
        self._root = root
        self._functions: dict[FunctionType, FunctionType] = {}
        self.values: list[Any] = []  # All else that the call gets from the run.
        self.shared: list[tuple[str, CellType, Any]] = []  # The variables that it cannot copy.
        self.cells: list[CellType] = []  # The other ways in which it reaches the handler's data.

    def call(self, call: Call) -> Call:
        work, args, kwargs = call
        if type(work) is not partial and not self._definers(work):
            self._note_wrapped(work)
        named = dict(zip(kwargs, map(self._bound, kwargs.values()), strict=True))
        return self._bound(work), tuple(map(self._bound, args)), named

    def _bound(self, value: Any) -> Any:
        if type(value) is partial:
            work, args, kwargs = self.call((value.func, value.args, value.keywords))
            other = partial(work, *args, **kwargs)
            vars(other).update(vars(value))
            return other
        if definers := self._definers(value):
            return self._functions.get(value) or self._copy(value, definers)
        if type(value) is BuiltinMethodType and self._is_local_data(value.__self__):
            self.cells.append(CellType(value.__self__))
        self.values.append(value)
        return value

    def _copy(self, function: FunctionType, definers: list[CodeType]) -> FunctionType:
        code, defaults = function.__code__, function.__defaults__
        self.values += (*(defaults or ()), *(function.__kwdefaults__ or {}).values())
        variables = _variables(function, definers)
        if not variables:
            return function
        assigned = _nonlocal_in(code).union(*map(_nonlocal_in, definers))
        own = {name: CellType() for name, _, _ in variables if name not in assigned}
        cells = tuple(map(own.get, code.co_freevars, function.__closure__ or ()))
        other = FunctionType(code, function.__globals__, None, defaults, cells)
        for attribute in (*WRAPPER_ASSIGNMENTS, "__dict__", "__kwdefaults__"):
            setattr(other, attribute, getattr(function, attribute))
        self._functions[function] = other  # First, because it may be one of its own variables.
        for name, cell, value in variables:
            if name in own:
                own[name].cell_contents = self._bound(value)
                if type(value) not in SCALARS and marks.is_data(value):
                    self.cells.append(own[name])
            else:
                self.shared.append((name, cell, value))
                self.values.append(value)
        return other

    def _note_wrapped(self, work: Any) -> None:
        """Note the variables of a function inside a wrapper, such as that of `sync_to_async`."""
        for inner in (getattr(work, "__wrapped__", None), *inputs.captured(work)):
            if definers := self._definers(inner):
                variables = _variables(inner, definers)
                self.shared += variables
                self.values += (value for _, _, value in variables)

    def _definers(self, value: Any) -> list[CodeType]:
        """The code of the run that has the function *value* inside it."""
        if type(value) is not FunctionType or "<" not in (name := value.__qualname__):
            return []
        return [code for code in self._running if name.startswith(f"{code.co_qualname}.")]

    def _is_local_data(self, value: Any) -> bool:
        """Whether it is the data of a variable of the run. A parameter may have a global list."""
        return marks.is_data(value) and any(
            local is value and name not in _given_to(frame.f_code)
            for frame in self._frames()
            for name, local in frame.f_locals.items()
        )

    @cached_property
    def _running(self) -> list[CodeType]:
        # Kept frames would form a cycle, and raise the counts of references in `arguments.py`.
        return [frame.f_code for frame in self._frames()]

    def _frames(self) -> list[FrameType]:
        frames = blocks.of_caller()
        if isinstance(self._root, asyncio.Task):  # A branch may use the handler's variables.
            frames += blocks.of_task(self._root)
        return frames


def _variables(function: Any, definers: list[CodeType]) -> list[tuple[str, CellType, Any]]:
    """Those that have a value, except the ones that outlive the run."""
    cells = zip(function.__code__.co_freevars, function.__closure__ or (), strict=True)
    return [
        (name, cell, value)
        for name, cell in cells
        if (value := _value_of(cell)) is not _NO_VALUE
        if not all(name in code.co_freevars for code in definers)
    ]


def _given_to(code: CodeType) -> tuple[str, ...]:
    """The variables whose values come from other code."""
    return code.co_freevars + code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]


def _value_of(cell: CellType) -> Any:
    try:
        return cell.cell_contents
    except ValueError:
        return _NO_VALUE


@lru_cache(maxsize=_CODES_MAX)
def _nonlocal_in(code: CodeType) -> frozenset[str]:
    """The variables that this code, or a function inside it, assigns with `nonlocal`."""
    stored = (each.argval for each in dis.get_instructions(code) if each.opname == "STORE_DEREF")
    inner = (_nonlocal_in(each) for each in code.co_consts if type(each) is CodeType)
    return frozenset(code.co_freevars).intersection(stored).union(*inner)
