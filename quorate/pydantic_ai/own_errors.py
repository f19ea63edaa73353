"""Saves an exception of an output function or of a toolset, so that the program can catch it.

It imports and unpickles nothing, and calls no constructor of the program.
"""

from __future__ import annotations

import json
import sys
from contextlib import suppress
from functools import cache, reduce
from typing import Any

from quorate.worker.steps.errors import StepFailed

BYTES_MAX = 800  # It must fit into one attribute of a step's error, also if that is sealed.


def saved_form(error: Exception) -> dict[str, Any] | None:
    """What `restored` needs, or None if it would not give an equal exception."""
    kind = type(error)
    with suppress(Exception):  # The program's class may raise any error.
        form = {
            "class": [kind.__module__, *kind.__qualname__.split(".")],
            "args": list(_builtin_of(kind).__reduce__(error)[1]),
            "members": vars(error),
        }
        text = json.dumps(form, allow_nan=False)
        read: dict[str, Any] = json.loads(text)
        copy = restored(read, StepFailed(""))
        is_equal = repr(read) == repr(form) and isinstance(copy, kind) and str(copy) == str(error)
        if is_equal and len(text) <= BYTES_MAX and not getattr(kind, "__slots__", ()):
            return read
    return None


def restored(form: dict[str, Any], failed: StepFailed) -> Exception:
    """An exception of the saved class that is a `StepFailed` too, or *failed* if that is gone."""
    with suppress(KeyError, AttributeError, TypeError):
        module, *names = form["class"]
        original: Any = reduce(lambda owner, name: vars(owner)[name], names, sys.modules[module])
        builtin = _builtin_of(original)
        error: Exception = builtin.__new__(_class_of(original), *form["args"])
        builtin.__init__(error, *form["args"])
        name = ".".join(form["class"]).removeprefix("builtins.")
        details = {"exception_type": name, "attributes": form["members"], "_failed": failed}
        # The class's own `status` or `error` comes first.
        added = {k: v for k, v in (vars(failed) | details).items() if not hasattr(original, k)}
        vars(error).update(added | form["members"])
        return error
    return failed


def _builtin_of(kind: type) -> Any:
    if not issubclass(kind, Exception):
        raise TypeError(f"{kind} is no exception")
    bases = (base for base in kind.__mro__ if issubclass(base, Exception))
    return next(base for base in bases if base.__module__ == "builtins")


@cache
def _class_of(kind: type) -> type:
    bases = (StepFailed,) if issubclass(StepFailed, kind) else (kind, StepFailed)
    advice = property(lambda error: error._failed._advice)
    return type(kind.__name__, bases, {"__module__": kind.__module__, "_advice": advice})
