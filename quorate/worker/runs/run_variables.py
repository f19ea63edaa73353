"""Keeps the context variables that middleware sets, for the worker's own log lines about a run.

The worker logs a failure after the middleware has ended, and may have reset its variables. With
`process=True`, it also logs in another process. This module does no I/O.
"""

from __future__ import annotations

import contextvars
import sys
from collections.abc import Iterator
from contextvars import ContextVar
from functools import lru_cache

_MISSING = object()

Portable = tuple[str, str, str | int]  # A module, the name of a variable in it, and the value.


def restored(
    before: contextvars.Context, during: contextvars.Context | None, after: contextvars.Context
) -> contextvars.Context:
    """Return a copy of *after* in which the variables that were reset have their values again.

    The arguments are the variables before the run, when its handler was called (None if it was
    not), and now. A variable counts as reset if it is back at its value from *before*.
    """
    variables = after.copy()
    if during is None:
        return variables
    for variable, value in during.items():
        if after.get(variable, _MISSING) is before.get(variable, _MISSING):
            variables.run(variable.set, value)
    return variables


def portable() -> Iterator[Portable]:
    """The current strings and integers of the variables that another process can find by name."""
    for variable, value in contextvars.copy_context().items():
        if type(value) in (str, int) and (place := _place_of(variable)) is not None:
            yield *place, value


def adopt(module: str, name: str, value: str | int) -> None:
    """Set a variable that `portable` has returned in another process."""
    variable = getattr(sys.modules.get(module), "__dict__", {}).get(name)
    if type(variable) is ContextVar:
        variable.set(value)


@lru_cache(maxsize=1024)
def _place_of(variable: ContextVar[object]) -> tuple[str, str] | None:
    """A module that has *variable* at its top level, and its name there. Each is searched once.

    Python offers no other way to find the same variable in another process: it cannot be pickled,
    does not know its module, and its `name` is only a label. The middleware's module is not enough,
    because a library may own the variable. Without the search, the line about a failure would
    silently lack the request's id.
    """
    for module_name, module in list(sys.modules.items()):
        for name, value in list(getattr(module, "__dict__", {}).items()):
            if value is variable:
                return module_name, name
    return None
