"""The classes of handlers, by the kind of their function. They differ only for type checkers."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, TypeVar, overload

from quorate.worker.context import Context
from quorate.worker.handler import Handler

if TYPE_CHECKING:
    from quorate.client.blocking import BlockingHandle
    from quorate.client.handles import Handle

P = ParamSpec("P")
All = ParamSpec("All")
R = TypeVar("R")
Called = TypeVar("Called")


class AsyncHandler(Handler[P, R]):
    """The handler of an `async def` function."""

    if TYPE_CHECKING:

        def __call__(
            self, context: Context, *args: P.args, **kwargs: P.kwargs
        ) -> Coroutine[Any, Any, R]: ...


class PlainHandler(Handler[P, R]):
    """The handler of a plain function."""

    if TYPE_CHECKING:

        def __call__(self, context: Context, *args: P.args, **kwargs: P.kwargs) -> R: ...


class AsyncHandlerWithoutContext(Handler[P, R]):
    """The handler of an `async def` function that takes no context."""

    if TYPE_CHECKING:

        def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, R]: ...


class PlainHandlerWithoutContext(Handler[P, R]):
    """The handler of a plain function that takes no context."""

    if TYPE_CHECKING:

        def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R: ...


if TYPE_CHECKING:

    class OpenHandler(Handler[..., R], Generic[All, P, R, Called]):
        """The static type of a handler whose first parameter takes anything.

        `All` are the function's parameters, and `P` those after the first.
        """

        def __call__(self, /, *args: All.args, **kwargs: All.kwargs) -> Called: ...

        @overload
        def submit(self, /, *args: All.args, **kwargs: All.kwargs) -> BlockingHandle[R]: ...
        @overload
        def submit(self, /, *args: P.args, **kwargs: P.kwargs) -> BlockingHandle[R]: ...
        def submit(self, /, *args: Any, **kwargs: Any) -> BlockingHandle[R]: ...

        @overload
        async def asubmit(self, /, *args: All.args, **kwargs: All.kwargs) -> Handle[R]: ...
        @overload
        async def asubmit(self, /, *args: P.args, **kwargs: P.kwargs) -> Handle[R]: ...
        async def asubmit(self, /, *args: Any, **kwargs: Any) -> Handle[R]: ...
