"""Turns the methods of the async client into those of the blocking client."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from functools import wraps
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, Protocol, TypeVar

if TYPE_CHECKING:
    from quorate.client.portal import Portal

T = TypeVar("T")
P = ParamSpec("P")


class _Wrapper(Protocol):
    """A blocking object that wraps an async one with the same methods."""

    @property
    def _original(self) -> Any: ...

    @property
    def _portal(self) -> Portal: ...


def blocking(
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[_Wrapper, P], T]:
    """Turn an async method into one that blocks until it is done."""

    @wraps(method)
    def call(wrapper: _Wrapper, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return wrapper._portal.run(method(wrapper._original, *args, **kwargs))

    return call


def iterating(
    method: Callable[Concatenate[Any, P], AsyncGenerator[T, None]],
) -> Callable[Concatenate[_Wrapper, P], Iterator[T]]:
    """Turn an async generator method into one that returns a blocking iterator."""

    @wraps(method)
    def call(wrapper: _Wrapper, /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        # The generator refers to *wrapper*, so the client is not freed and closed meanwhile.
        yield from wrapper._portal.iterate(method(wrapper._original, *args, **kwargs))

    return call
