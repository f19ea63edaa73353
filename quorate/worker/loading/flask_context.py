"""Gives each run and each step on another thread a Flask application context of its own.

They would otherwise inherit one, and so share its `g` and its database session. This module never
imports Flask.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from typing import Any

# The last `g` that an import has left active, and the module that was imported.
_pushed: ContextVar[tuple[object, str] | None] = ContextVar("flask_context_pushed", default=None)


def active() -> Any:
    """The `g` of the active application context, or None."""
    flask: Any = sys.modules.get("flask")
    if not hasattr(flask, "has_app_context") or not flask.has_app_context():
        return None
    return flask.g._get_current_object()


def in_own_context(_subject: object) -> AbstractContextManager[object] | None:
    """Middleware: a new context of the active application, with a shallow copy of the `g`."""
    if (inherited := active()) is None:
        return None
    context = sys.modules["flask"].current_app.app_context()
    vars(context.g).update(vars(inherited))
    return context  # type: ignore[no-any-return]


@contextmanager
def of_step() -> Iterator[None]:
    """Like `in_own_context`, but its teardown leaves what the run has put into `g` to the run."""
    inherited = dict(vars(active()))
    with sys.modules["flask"].current_app.app_context() as context:
        values = vars(context.g)
        values.update(inherited)
        try:
            yield
        finally:
            for name, value in inherited.items():
                if values.get(name) is value:
                    values.pop(name, None)


def note_import(module: str) -> None:
    """Remember *module* if importing it has just pushed a context."""
    if (current := active()) is not None and not modules_that_push():
        _pushed.set((current, module))


def modules_that_push() -> list[str]:
    """What a handler's process must import to have the context that is active here."""
    if (pushed := _pushed.get()) is None:
        return []
    flask_g, module = pushed
    return [module] if flask_g is active() else []
