"""Finds the resources that a worker may never need, and so opens only at their first use.

It imports and opens nothing.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from types import FunctionType
from typing import Any, NamedTuple

from quorate.client.declarations import name_of
from quorate.worker.handler import Handler
from quorate.worker.loading.imports import referred_to_by, values_in, with_imported
from quorate.worker.middleware import RunMiddleware
from quorate.worker.resources import Resource


class Home(NamedTuple):
    """The module that defines a handler, and the handler's queue if it names one."""

    module: str
    queue: str | None

    @classmethod
    def of(cls, handler: Handler[..., Any]) -> Home:
        queue = handler.options.get("queue")
        return cls(handler.function.__module__, None if queue is None else name_of(queue))


def deferred_resources(
    names: Collection[str], homes: Collection[Home], queues: Collection[str] | None
) -> set[Resource[Any]]:
    """The resources that the modules *names* reach only through modules of unserved handlers.

    *homes* are those of the worker's handlers, and *queues* those that the user has chosen.
    """
    values = values_in(with_imported(names))
    defined = [Home.of(value) for value in values if issubclass(type(value), Handler)]
    unserved = {home.module for home in (*defined, *homes)} - _served_modules(homes, queues)
    if not unserved:
        return set()
    needed = with_imported(names, without=unserved)
    deferred = _resources(values) - _resources(values_in(needed))
    if any(resource.is_async for resource in deferred):
        # `context.get` cannot wait for these on the event loop.
        deferred -= {r for r in _resources(_reachable_values(needed, values)) if r.is_async}
    return deferred


def _served_modules(homes: Collection[Home], queues: Collection[str] | None) -> set[str]:
    """The modules of the handlers for which the worker expects tasks."""
    served = {name for name, queue in homes if queues is None or queue is None or queue in queues}
    # If no handler names one of the queues, the submitters must be choosing the queue.
    return served or {home.module for home in homes}


def _reachable_values(needed: Collection[str], values: Iterable[Any]) -> list[object]:
    """What the *needed* modules refer to, and the globals of their callees and of middleware."""
    used = [value for name in needed for value in referred_to_by(name)]
    functions = [value for value in used if type(value) is FunctionType]
    functions += [value.function for value in values if issubclass(type(value), RunMiddleware)]
    others = {function.__module__ for function in functions}.difference(needed)
    return [*used, *values_in(with_imported(others))]


def _resources(values: Iterable[Any]) -> set[Resource[Any]]:
    return {value for value in values if type(value) is Resource}
