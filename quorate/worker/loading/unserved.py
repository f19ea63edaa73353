"""Warns of handlers that a program defines but a worker does not serve, and suggests a fix.

It adds no handler: a worker that began to serve them could take the tasks of other workers.
"""

from __future__ import annotations

import ast
import inspect
import logging
import sys
import textwrap
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from quorate.base.errors import ConfigurationError
from quorate.worker.handler import Handler, new_handlers
from quorate.worker.loading.handlers import handlers_among, objects_of, queue_of
from quorate.worker.loading.imports import of_application, values_in
from quorate.worker.loading.modules import covers
from quorate.worker.tasks import queues_of

NAMED_MAX = 10

log = logging.getLogger(__name__)


def load_overlooked(names: Sequence[str]) -> list[Handler[..., Any]]:
    """Import the modules, and return the handlers that the import creates outside their top level.

    Raises:
        ConfigurationError: a module was not found.
    """
    defined: list[Handler[..., Any]] = []
    token = new_handlers.set(defined)
    try:
        served = [handler for name in names for handler in handlers_among(objects_of(name))]
    finally:
        new_handlers.reset(token)
    types = {type_ for handler in served for type_ in (handler.name, *handler.former_names)}
    return [handler for handler in defined if handler.name not in types]


def without_stubs(handlers: Mapping[str, Handler[..., Any]]) -> dict[str, Handler[..., Any]]:
    """Leave out the handlers that only declare a task type, for a worker in another language.

    Raises:
        ConfigurationError: there are no others.
    """
    served = {name: handler for name, handler in handlers.items() if not is_stub(handler)}
    if stubs := handlers.keys() - served.keys():
        message = (
            f"other workers must serve {listed(stubs)}: a stub, with a body such as `...`, only"
            " declares a type. For a handler that does nothing, write `pass`"
        )
        if not served:
            raise ConfigurationError(message)
        log.info("%s", message)
    return served


def warn_of_overlooked(
    what: str, handlers: Collection[Handler[..., Any]], names: Sequence[str], *, caveat: str = ""
) -> None:
    """Warn that the modules *names* lack *handlers*. Each warning begins with *what*.

    There is one warning for each fix. The handlers of installed libraries are left out. *caveat*
    precedes the advice to name more modules.
    """
    modules = of_application(names) if handlers else []
    holders: dict[int, list[str]] = {}  # The modules that have each handler, by its `id`.
    for module in modules:
        for handler in handlers_among(values_in([module])):
            holders.setdefault(id(handler), []).append(module)
    elsewhere: dict[str, str] = {}  # The module of each type.
    hidden: dict[str, list[str]] = {}  # The types for each fix.
    for handler in handlers:
        home = handler.function.__module__
        if holding := holders.get(id(handler)):
            elsewhere[handler.name] = home if home in holding else holding[0]
        elif home in modules:
            hidden.setdefault(_fix_in_module(handler), []).append(handler.name)
    if elsewhere:
        fix = caveat + _fix_in_command({*elsewhere.values()})
        log.warning("%s %s: %s", what, listed(elsewhere), fix)
    for fix, types in hidden.items():
        log.warning("%s %s: %s", what, listed(types), fix)


def warn_of_src(served: Mapping[str, Handler[..., Any]]) -> None:
    """Warn of types that are named after the folder `src`, unless that is meant as a package."""
    if getattr(sys.modules.get("src"), "__file__", None):
        return
    for type_, handler in served.items():
        if type_.startswith("src.") and type_.startswith(f"{handler.function.__module__}."):
            log.warning(
                "this worker serves %s, but a caller that imports it without `src.` submits %s: set"
                " PYTHONPATH=src, and name the modules without `src.`. If callers import from `src`"
                " too, add src/__init__.py",
                type_,
                type_.removeprefix("src."),
            )
            return


def log_other_queues(
    served: Mapping[str, Handler[..., Any]], names: Sequence[str], queues: Sequence[str] | None
) -> None:
    """Say which queues of the modules' handlers the worker leaves out. That is often intended."""
    served_queues = queues_of(served) if queues is None else queues
    handlers = (handler for name in names for handler in handlers_among(objects_of(name)))
    if others := [handler for handler in handlers if queue_of(handler) not in served_queues]:
        log.info(
            "other workers must serve %s; this one would need --queues %s",
            listed(f"{other.name} in the queue {queue_of(other)}" for other in others),
            ",".join(sorted({*served_queues, *map(queue_of, others)})),
        )


def listed(names: Iterable[str]) -> str:
    """The first of *names* in alphabetical order, and how many more there are."""
    unique = sorted(set(names))
    more = f" and {len(unique) - NAMED_MAX} more" if len(unique) > NAMED_MAX else ""
    return ", ".join(unique[:NAMED_MAX]) + more


def is_stub(handler: Handler[..., Any]) -> bool:
    # A decorator may do all of the work, so this looks at the outermost function.
    code = getattr(handler.function, "__code__", None)
    if code is None or not {"NotImplementedError"}.issuperset(code.co_names):
        return False
    try:
        function = ast.parse(textwrap.dedent(inspect.getsource(code))).body[0]
    except (OSError, SyntaxError):  # It has no source, or is a part of a line.
        return False
    if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
        return False
    body = function.body if ast.get_docstring(function) is None else function.body[1:]
    if not body:  # Only a docstring may mean "do nothing", unless a result is due.
        return function.returns is not None and ast.unparse(function.returns) != "None"
    return ast.unparse(body[0]).startswith(("...", "raise NotImplementedError")) and not body[1:]


def _fix_in_command(modules: Collection[str]) -> str:
    fix = f"add {' '.join(sorted(modules))} to the command's modules"
    pattern = f"{min(modules).partition('.')[0]}.*"
    if "." in max(modules) and all(covers(pattern, module) for module in modules):
        return f"{fix}, or name the whole package as '{pattern}'"
    return fix


def _fix_in_module(handler: Handler[..., Any]) -> str:
    """Advice for a handler that no module holds, from what is found under its function's name."""
    function = handler.function
    home = function.__module__
    path = getattr(function, "__qualname__", "<unnamed>")
    target: Any = sys.modules[home]
    for part in path.split("."):
        target = inspect.getattr_static(target, part, None)
    if target is None or target is getattr(function, "__func__", function):
        return f"assign the handler to a variable at the top level of {home}"
    if "." not in path:
        if issubclass(type(target), Handler):
            return (
                f"another handler has replaced it as {home}.{path}, so give each its own variable"
            )
        return f"{home}.{path} is not the handler, so write @task above its other decorators"
    is_wrapped_as_static = type(target) is staticmethod and target.__func__ is handler
    if type(function) is staticmethod or is_wrapped_as_static:
        return f"it is in a class, so add `{function.__name__} = {path}` at the top level of {home}"
    return f"it is in a class, so make it a function at the top level of {home}"
