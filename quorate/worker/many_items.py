"""The methods with which a handler runs for many items, on the default cluster."""

from __future__ import annotations

from collections.abc import AsyncIterable, Iterable
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar, Unpack, overload

from quorate.client.submissions import MapOptions

if TYPE_CHECKING:
    from quorate.client.blocking import BlockingHandle
    from quorate.client.handles import Handle
    from quorate.client.maps import AsyncResults, Results

R = TypeVar("R")


class ManyItems(Generic[R]):
    """A base class of `Handler`."""

    @overload
    def map(
        self,
        *iterables: Iterable[Any],
        return_exceptions: Literal[False] = False,
        **options: Unpack[MapOptions],
    ) -> Results[R]: ...
    @overload
    def map(
        self, *iterables: Iterable[Any], return_exceptions: bool, **options: Unpack[MapOptions]
    ) -> Results[R | Exception]: ...
    def map(
        self,
        *iterables: Iterable[Any],
        return_exceptions: bool = False,
        **options: Unpack[MapOptions],
    ) -> Any:
        """Run a task for each item, and yield the results. It submits only as you iterate.

        After a failed item, a timeout or Ctrl-C, it submits no more, and cancels its waiting tasks.

        Args:
            *iterables: one for each parameter, of equal lengths.
            return_exceptions: yield a `TaskFailed`, `TaskCancelled` or `TaskExpired` in the place
                of its result, and go on.
            **options: `ordered=False` yields the results as their tasks end. `timeout` limits the
                whole map. `in_flight` limits the tasks whose results you have not got, by default
                to 1,000.

        Raises:
            TaskFailed, TaskCancelled, TaskExpired, TimeoutError: from the iteration.

        Examples:
            ```python
            for greeting in greet.map(["Ann", "Bob"]):
                print(greeting)
            ```
        """
        return _clients().blocking_client.map(
            self, *iterables, return_exceptions=return_exceptions, **options
        )

    @overload
    def amap(
        self,
        *iterables: Iterable[Any] | AsyncIterable[Any],
        return_exceptions: Literal[False] = False,
        **options: Unpack[MapOptions],
    ) -> AsyncResults[R]: ...
    @overload
    def amap(
        self,
        *iterables: Iterable[Any] | AsyncIterable[Any],
        return_exceptions: bool,
        **options: Unpack[MapOptions],
    ) -> AsyncResults[R | Exception]: ...
    def amap(
        self,
        *iterables: Iterable[Any] | AsyncIterable[Any],
        return_exceptions: bool = False,
        **options: Unpack[MapOptions],
    ) -> Any:
        """Like `map`, for `async for`.

        Args:
            *iterables: as in `map`, and they may be asynchronous.
            return_exceptions: as in `map`.
            **options: as in `map`.
        """
        return _clients().client.map(
            self, *iterables, return_exceptions=return_exceptions, **options
        )

    def submit_each(self, *iterables: Iterable[Any]) -> list[BlockingHandle[R]]:
        """Submit a task for each of any number of items, and return the handles.

        Unlike `submit_many`, it is not atomic. An error says how many tasks were submitted before.

        Args:
            *iterables: one for each parameter, of equal lengths.
        """
        handles: list[BlockingHandle[R]] = _clients().blocking_client.submit_each(self, *iterables)
        return handles

    async def asubmit_each(self, *iterables: Iterable[Any] | AsyncIterable[Any]) -> list[Handle[R]]:
        """Like `submit_each`, without blocking the event loop.

        Args:
            *iterables: one for each parameter. They may be asynchronous.
        """
        handles: list[Handle[R]] = await _clients().client.submit_each(self, *iterables)
        return handles


def _clients() -> Any:
    from quorate.client import default_client  # noqa: PLC0415 - It loads aiohttp.

    return default_client
