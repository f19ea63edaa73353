"""Reads from a handler's code whether it may still use steps.

A dry run only holds back steps. A handler without any would do all its real work.
"""

from __future__ import annotations

import gc
import inspect
import re
from collections.abc import Iterator
from functools import cache
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from quorate.cli.checking.saved_tasks import SavedTask
from quorate.worker.handler import Handler

_FUNCTIONS_MAX = 500
_AGENT_STEP = re.compile(r" \d+/model \d+#")  # The name of a step in which an agent calls a model.


def may_use_steps(handler: Handler[..., Any], saved: SavedTask) -> bool:
    """Whether it takes a context, has run an agent, or has a way to `Context.current()`."""
    if any(_AGENT_STEP.search(step["name"]) for step in saved.steps):
        return True
    if (function := getattr(handler, "task_function", None)) is not None:
        return _leads_to_current(function)  # The handler of a Django task always takes a context.
    return handler.has_context or _leads_to_current(handler.function)


@cache
def _leads_to_current(function: object) -> bool:
    """Search *function*, and the functions that it refers to, for `Context.current`."""
    reachable = list(_functions_in(function, set()))
    for caller in reachable:  # A breadth-first search: the list grows during the loop.
        names = set(_names_in(caller.__code__))
        if {"Context", "current"} <= names:
            return True
        if len(reachable) >= _FUNCTIONS_MAX:
            continue
        used = [caller.__globals__.get(name) for name in sorted(names)]
        used += gc.get_referents(*caller.__closure__ or ())  # Unlike `cell_contents`, never raises.
        for value in used:
            reachable += [other for other in _functions_in(value, names) if other not in reachable]
    return False


def _names_in(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names_in(constant)


def _functions_in(value: object, names: set[str]) -> Iterator[FunctionType]:
    """*value* itself, or its attributes with these *names*. This runs no code of the program."""
    owner = value if issubclass(type(value), type | ModuleType) else type(value)
    attributes: list[Any] = [inspect.getattr_static(owner, name, None) for name in sorted(names)]
    for candidate in (value, *attributes):
        function: Any = candidate
        if type(function) in (MethodType, staticmethod, classmethod):
            function = function.__func__
        if type(function) is FunctionType:
            yield function
