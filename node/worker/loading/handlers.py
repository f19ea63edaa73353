"""Finds the handlers, resources and middleware in a program's modules."""

from __future__ import annotations

import importlib
import inspect
import sys
from collections.abc import Callable, Collection, Iterable, Sequence
from copy import copy
from operator import attrgetter
from types import ModuleType
from typing import Any, NamedTuple

from quorate.cluster.errors import ConfigurationError
from quorate.gateway.client.declarations import Declaration, Limit
from quorate.node.logs import enable_loggers
from quorate.node.worker.handler import Handler
from quorate.node.worker.loading.deferred import Home, deferred_resources
from quorate.node.worker.loading.imports import values_in, with_imported
from quorate.node.worker.middleware import RunMiddleware
from quorate.node.worker.resources import Deferred, Resource, offers_resource


class Surroundings(NamedTuple):
    """The resources and middleware of some modules, in the order of definition; their limits."""

    resources: list[Resource[Any] | Deferred]
    middleware: list[RunMiddleware]
    limits: Sequence[Limit] = ()


def by_type(handlers: Iterable[Handler[..., Any]]) -> dict[str, Handler[..., Any]]:
    """Map task types to their handlers. A former name is a type like any other.

    Raises:
        ConfigurationError: two functions handle the same type.
        TypeError: an item is not a handler.
    """
    found: dict[str, Handler[..., Any]] = {}
    for handler in handlers:
        if not isinstance(handler, Handler):
            raise TypeError(f"{handler!r} is not a handler: decorate it with @task")
        for name in (handler.name, *handler.former_names):
            other = found.setdefault(name, handler).function
            if not _is_same(other, handler.function):
                raise ConfigurationError(
                    f"there are two handlers for the task type {name!r}:"
                    f" {_place(other)} and {_place(handler.function)}"
                )
    return found


def on_thread(handler: Handler[..., Any]) -> Handler[..., Any]:
    """Return the handler, or a copy that does not run in a process."""
    if not getattr(handler, "in_process", False):
        return handler
    other = copy(handler)
    other.in_process = False
    return other


def handlers_in(modules: Iterable[ModuleType]) -> dict[str, Handler[..., Any]]:
    """Collect the handlers in the modules' namespaces, by task type.

    Raises:
        ConfigurationError: two functions handle the same type.
    """
    values = (value for module in modules for value in vars(module).values())
    return by_type(value for value in values if issubclass(type(value), Handler))


def surroundings_in(
    module_names: Iterable[str],
    handlers: Collection[Handler[..., Any]] = (),
    *,
    queues: Collection[str] | None = None,
    homes: Iterable[Home] = (),
) -> Surroundings:
    """Collect what these loaded modules have, and those of *handlers*.

    Resources and middleware may also be in any module of the application that these import.
    A resource is deferred if only modules of unserved handlers have it. The worker serves those of
    *handlers* that belong to its *queues*. *homes* stands for handlers that wrap other functions.
    """
    names = dict.fromkeys((*module_names, *(each.function.__module__ for each in handlers)))
    values = values_in(with_imported(names))
    resources = dict.fromkeys(
        value.__quorate_resource__() for value in values if offers_resource(value)
    )
    middleware: list[RunMiddleware] = []
    for value in values:
        # `isinstance` would evaluate lazy objects.
        is_middleware = issubclass(type(value), RunMiddleware)
        if is_middleware and not any(_is_same(value.function, o.function) for o in middleware):
            middleware.append(value)
    in_order = attrgetter("number")
    limits = [value for value in values_in(names) if type(value) is Limit]
    deferred = deferred_resources(names, [*map(Home.of, handlers), *homes], queues)
    marked = [Deferred(e) if e in deferred else e for e in sorted(resources, key=in_order)]
    return Surroundings(marked, sorted(middleware, key=in_order), limits)


def load_handlers(module_names: Iterable[str]) -> dict[str, Handler[..., Any]]:
    """Import the modules and collect their handlers, by task type.

    Raises:
        ConfigurationError: a module was not found, or has nothing for a worker, or no module has
            a handler.
    """
    modules = load_modules(module_names)
    handlers = handlers_in(modules.values())
    for name, module in modules.items():
        if not handlers or not any(map(_is_for_worker, vars(module).values())):
            where = getattr(module, "__file__", None) or "no file"
            raise ConfigurationError(f"module {name!r}, found in {where}, has no @task handler")
    return handlers


def load_modules(module_names: Iterable[str]) -> dict[str, ModuleType]:
    """Import the modules that a user has named.

    Raises:
        ConfigurationError: a module was not found.
    """
    modules = {}
    for name in module_names:
        missing = (
            f"there is no module {name!r} in the working directory or on the Python path:"
            " write its name as in an import statement"
        )
        if not all(name.split(".")):
            raise ConfigurationError(missing)
        try:
            modules[name] = import_module(name)
        except ModuleNotFoundError as error:
            if error.name is None or not f"{name}.".startswith(f"{error.name}."):
                raise  # The module exists, but imports a missing module, which the traceback names.
            raise ConfigurationError(missing) from None
    return modules


def import_module(name: str) -> ModuleType:
    """Import a module of the user's program.

    Many programs configure logging when they are imported. By default, that disables all existing
    loggers. This function enables Quorate's loggers again, because they report why tasks fail.
    """
    is_new = name not in sys.modules
    module = importlib.import_module(name)
    if is_new:
        enable_loggers()
    return module


def _is_for_worker(value: object) -> bool:
    return issubclass(type(value), Handler | RunMiddleware | Declaration) or offers_resource(value)


def _is_same(one: Callable[..., Any], other: Callable[..., Any]) -> bool:
    """Whether two handlers wrap the same function, as the copies from `Handler.using` do.

    If a program imports one file as two modules, such as `tasks` and `app.tasks`, each function in
    that file exists twice. The two copies count as the same function.
    """
    if one is other:
        return True
    source = _source(one)
    return one.__module__ != other.__module__ and source is not None and source == _source(other)


def _source(function: Callable[..., Any]) -> tuple[str, int] | None:
    """The file and line at which a function is defined, or None if it is a nested function."""
    code = getattr(inspect.unwrap(function), "__code__", None)
    # A nested definition can create many functions, all with the same line.
    if code is None or "<locals>" in code.co_qualname:
        return None
    return code.co_filename, code.co_firstlineno


def _place(function: Callable[..., Any]) -> str:
    return f"{function.__module__}.{getattr(function, '__qualname__', function)}"
