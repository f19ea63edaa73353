"""The `@resource` decorator, for what handlers share: a connection pool, an HTTP client, a model.

It only declares resources. `open_resources.py` opens and closes them.
"""

from __future__ import annotations

import inspect
import itertools
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any, Generic, NamedTuple, Protocol, Self, TypeVar, overload

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)

_numbers = itertools.count()


class Resource(Generic[T_co]):
    """A value that a worker opens once, and that handlers get with `context.get`."""

    def __init__(
        self, function: Callable[[], Any], *, name: str | None = None, is_outbox: bool = False
    ) -> None:
        """*name* and *is_outbox* are for messages. By default the name is `module.function`.

        Raises:
            TypeError: *function* is not a generator function without parameters.
        """
        self.name = name or name_of(function)
        self.is_outbox = is_outbox
        self.extra_close_seconds = 0.0  # How much longer than usual a worker waits for its closing.
        self.number = next(_numbers)  # Resources are opened in the order of their definitions.
        inner = inspect.unwrap(function)
        self.is_async = inspect.isasyncgenfunction(inner)
        if not self.is_async and not inspect.isgeneratorfunction(inner):
            raise TypeError(f"the resource {self.name} must be a generator: `yield` its value")
        try:
            inspect.signature(function).bind()
        except TypeError:
            raise TypeError(f"the resource {self.name} must not need arguments") from None
        self.function = function
        self.__doc__ = function.__doc__

    def __repr__(self) -> str:
        return f"<resource {self.name}>"

    def __quorate_resource__(self) -> Self:
        return self

    def manager(self) -> Any:
        """Return a context manager that opens and closes the resource; async if `is_async`."""
        made = self.function()
        if inspect.isasyncgen(made):
            return asynccontextmanager(lambda: made)()
        # The function may be decorated with `contextmanager` already.
        return contextmanager(lambda: made)() if inspect.isgenerator(made) else made


class OffersResource(Protocol):
    """An object that needs something to be open, or to run, in each worker that finds it."""

    def __quorate_resource__(self) -> Resource[Any]:
        """Return the resource. A worker calls this once."""


class Deferred(NamedTuple):
    """A resource that a worker opens only when a handler asks for it."""

    resource: Resource[Any]

    def __quorate_resource__(self) -> Resource[Any]:
        return self.resource


@overload
def resource(function: Callable[[], AsyncIterator[T]], /) -> Resource[T]: ...


@overload
def resource(function: Callable[[], Iterator[T]], /) -> Resource[T]: ...


def resource(function: Callable[[], Any], /) -> Resource[Any]:
    """Make a resource of a generator, synchronous or async, that yields one value.

    A worker runs the code before the `yield` before it takes tasks, and the code after it when its
    last task has ended. Handlers get the value with `context.get`.

    Args:
        function: the generator function.

    Raises:
        TypeError: it is not a generator function, or it needs arguments.

    Examples:
        ```python
        @resource
        async def http():
            async with aiohttp.ClientSession() as session:
                yield session
        ```
    """
    return Resource(function)


def offers_resource(value: object) -> bool:
    """Whether *value* is a resource or offers one. This does not evaluate lazy objects."""
    return hasattr(type(value), "__quorate_resource__")


def name_of(function: Callable[..., Any]) -> str:
    """Return `module.function`, for messages."""
    name = getattr(function, "__qualname__", None)
    return repr(function) if name is None else f"{function.__module__}.{name}"
