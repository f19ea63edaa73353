"""Finds the handlers, resources and middleware in a program's modules."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Collection, Iterable, Sequence
from copy import copy
from operator import attrgetter
from types import ModuleType
from typing import Any, NamedTuple

from quorate.base.errors import ConfigurationError
from quorate.base.values.constants import DEFAULT_QUEUE
from quorate.client.declarations import Declaration, Limit, Queue, name_of
from quorate.worker.handler import Handler
from quorate.worker.loading.deferred import Home, deferred_resources
from quorate.worker.loading.imports import values_in, with_imported
from quorate.worker.loading.lazy_imports import resolve_lazy_imports
from quorate.worker.loading.modules import FOR_DJANGO, expanded, is_pattern, load_modules
from quorate.worker.middleware import RunMiddleware
from quorate.worker.resources import Deferred, Resource, offers_resource


class Surroundings(NamedTuple):
    """The resources and middleware of some modules, in definition order, and their declarations."""

    resources: list[Resource[Any] | Deferred]
    middleware: list[RunMiddleware]
    declarations: Sequence[Declaration] = ()


def by_type(handlers: Iterable[Handler[..., Any]]) -> dict[str, Handler[..., Any]]:
    """Map task types to their handlers. A former name is a type like any other.

    Raises:
        ConfigurationError: two functions handle the same type.
        TypeError: an item is not a handler.
    """
    handler_by_type: dict[str, Handler[..., Any]] = {}
    for handler in handlers:
        if not isinstance(handler, Handler):
            raise TypeError(f"{handler!r} is not a handler: decorate it with @task")
        for name in (handler.name, *handler.former_names):
            other = handler_by_type.setdefault(name, handler).function
            if not _is_same(other, handler.function):
                raise ConfigurationError(
                    f"there are two handlers for the task type {name!r}:"
                    f" {_label(other)} and {_label(handler.function)}. Give each its own type,"
                    ' as in @task("name") or task("name")(function)'
                )
    return handler_by_type


def on_thread(handler: Handler[..., Any]) -> Handler[..., Any]:
    """Return the handler, or a copy that does not run in a process."""
    if not getattr(handler, "in_process", False):
        return handler
    other = copy(handler)
    other.in_process = False
    return other


def handlers_in(modules: Iterable[ModuleType | str]) -> dict[str, Handler[..., Any]]:
    """Collect the handlers in the modules' namespaces, by task type.

    Raises:
        ConfigurationError: two functions handle the same type.
    """
    return by_type(handler for module in modules for handler in handlers_among(objects_of(module)))


def surroundings_in(
    module_names: Iterable[str],
    handlers: Collection[Handler[..., Any]] = (),
    *,
    queues: Collection[str] | None = None,
    homes: Iterable[Home] = (),
) -> Surroundings:
    """Collect the `Surroundings` of these loaded modules, and of the modules of *handlers*.

    Resources and middleware may also be in any module of the application that these import.
    A resource is deferred if only modules of unserved handlers have it. The worker serves those of
    *handlers* that belong to its *queues*. *homes* stands for handlers that wrap other functions.
    """
    names = dict.fromkeys(
        (*expanded(module_names), *(handler.function.__module__ for handler in handlers))
    )
    resolve_lazy_imports(names)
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
    declared = [value for value in values_in(names) if type(value) in (Limit, Queue)]
    deferred = deferred_resources(names, [*map(Home.of, handlers), *homes], queues)
    marked = [Deferred(r) if r in deferred else r for r in sorted(resources, key=in_order)]
    return Surroundings(marked, sorted(middleware, key=in_order), declared)


def load_handlers(module_names: Iterable[str]) -> dict[str, Handler[..., Any]]:
    """Import the modules and collect their handlers, by task type.

    Raises:
        ConfigurationError: a module was not found, or has nothing for a worker, or no module has
            a handler.
    """
    objects = {name: objects_of(name) for name in module_names}
    handlers = by_type(handler for values in objects.values() for handler in handlers_among(values))
    for name, values in objects.items():
        if not handlers or not any(map(_is_for_worker, values)):
            raise ConfigurationError(_no_handlers_message(name))
    return handlers


def objects_of(module: str | ModuleType) -> list[Any]:
    """The values at the top level of a module, or of a pattern's modules. A name is imported.

    Raises:
        ConfigurationError: a module was not found.
    """
    if not isinstance(module, str):
        return list(vars(module).values())
    values = values_in(load_modules(module))
    # The first handler of a type decides its options, which must not depend on the files' names.
    return sorted(values, key=_is_from_using) if is_pattern(module) else values


def handlers_among(values: Iterable[Any]) -> list[Handler[..., Any]]:
    """The handlers among *values*. Lazy objects are not evaluated."""
    return [value for value in values if issubclass(type(value), Handler)]


def queue_of(handler: Handler[..., Any]) -> str:
    """The queue of the handler's tasks, unless their submitter chooses another."""
    return name_of(handler.options.get("queue", DEFAULT_QUEUE))


def _is_from_using(value: Any) -> bool:
    return issubclass(type(value), Handler) and value.options is not value._declared_options


def _no_handlers_message(name: str) -> str:
    module = next(iter(load_modules(name).values()))
    where = getattr(module, "__file__", None) or "no file"
    message = f"module {name!r}, found in {where}, has no @task handler"
    if any(hasattr(type(value), "aenqueue") for value in vars(module).values()):
        return f"{message}: for Django's tasks, {FOR_DJANGO}"
    if hasattr(module, "__path__") and not is_pattern(name) and name not in sys.stdlib_module_names:
        return f"{message}: for all modules of the package, write '{name}.*'"
    return message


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


def _label(function: Callable[..., Any]) -> str:
    return f"{function.__module__}.{getattr(function, '__qualname__', function)}"
