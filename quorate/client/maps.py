"""The iterators that `map` returns. They feed a `Window` from `Items` as the caller iterates.

`counting` is for `submit_each`, which takes its batches from `Items` too.
"""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import AsyncGenerator, Callable, Generator, Iterator
from contextlib import aclosing, contextmanager
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar

from quorate.base.errors import NotCommitted
from quorate.client.current_run import current_run
from quorate.client.errors import RequestRefused
from quorate.client.items import AsyncItems, Items
from quorate.client.map_window import Outcome, Window
from quorate.client.middleware import Outgoing
from quorate.client.notebooks import stop_if_cell_fails
from quorate.conversion.refusals import UNSENDABLE
from quorate.runtime.mistakes import warn

if TYPE_CHECKING:
    from quorate.client.blocking import BlockingClient
    from quorate.client.submissions import Submission

R_co = TypeVar("R_co", covariant=True)


class _Map:
    """The state of a map. It must not refer to its iterator, which would then never be freed."""

    def __init__(self, items: Items, window: Window) -> None:
        if (run := current_run.get()) is not None:
            run._begin_map(str(items.name))
        self.items, self.window = items, window
        self.yielded = 0  # How many results the caller has got.
        self.is_over = False  # Whether the caller knows that no more will come.
        self._stopped_by: str | None = None  # The class name of the exception that ended the map.

    @property
    def capacity(self) -> int:
        return 0 if self.items.has_ended else self.window.capacity

    @contextmanager
    def sending(self, batch: list[Submission[Any]]) -> Iterator[Outgoing]:
        outgoing = Outgoing(batch, [submission.body() for submission in batch], {})
        try:
            with self.window.client._middleware(outgoing):
                yield outgoing
        except Exception as error:
            self.items.note_index(error)
            raise

    def note_stop(self, error: BaseException) -> None:
        """Record that *error* has ended the map. `GeneratorExit` only means that it was closed."""
        if not (self.is_over or isinstance(error, GeneratorExit)):
            self.is_over, self._stopped_by = True, type(error).__name__

    def check_not_stopped(self) -> None:
        """Raise if an error ended the map. A second loop over it would otherwise seem complete."""
        if self._stopped_by:
            raise RuntimeError(
                f"the map of {self.items.name} was stopped by {self._stopped_by} after"
                f" {self.yielded:,} results: call map again for the other items"
            )

    def unwrap(self, outcome: Outcome) -> Any:
        if outcome.is_raised:
            raise outcome.value
        self.yielded += 1
        return outcome.value

    def on_dropped(self, close: Callable[[], None] = lambda: None) -> None:
        """The iterator's finalizer: warn if the caller has neither finished nor closed the map."""
        items = self.items
        # In a `zip`, the map may yield all its results without being asked for its end.
        is_whole = self.yielded == (items.taken if items.has_ended else items.total())
        is_silent = self.is_over or is_whole  # Before `close`, which may set `is_over`.
        close()
        if not is_silent:
            halfway = f"after result {self.yielded:,}, which cancels its waiting tasks"
            what = halfway if items.taken else "before it submitted a task"
            warn(
                f"the map of {items.name} was dropped {what}: iterate to its end, or close it. If"
                " you want no results, use submit_each",
                RuntimeWarning,
            )


class _Sized:
    _map: _Map

    def __len__(self) -> int:
        """`tqdm` and `list` treat a `TypeError` as an unknown length."""
        if (total := self._map.items.total()) is None:
            raise TypeError("the length of this map is unknown")
        return total

    def __bool__(self) -> bool:
        return True  # Otherwise Python would call `__len__`, which may raise.

    def __repr__(self) -> str:
        return f"<map of {self._map.items.name}, which runs only as you iterate, as with list(…)>"


class Results(_Sized, Generic[R_co]):
    """The results of `Handler.map`. It has a length if the iterables have one."""

    def __init__(self, client: BlockingClient, items: Items, window: Window) -> None:
        self._map = _Map(items, window)
        self._results = _results(self._map, client)
        weakref.finalize(self, self._map.on_dropped, self._results.close)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> R_co:
        self._map.check_not_stopped()
        stop_if_cell_fails(self)
        return next(self._results)

    def _stop(self, error: BaseException) -> None:
        self._map.note_stop(error)
        self.close()

    def close(self) -> None:
        """Submit no more items, and cancel the tasks that wait."""
        self._map.is_over = True
        self._results.close()


class AsyncResults(_Sized, Generic[R_co]):
    """The results of `Handler.amap`, for `async for`."""

    # `__anext__` sets `_reader` (the asyncio task that iterates) and `_loop` before it lets
    # `notebooks.py` call `_stop`. `_closing` only keeps the closing task alive.

    def __init__(self, items: AsyncItems, window: Window) -> None:
        self._map = _Map(items, window)
        # If it is dropped, the event loop closes it.
        self._results = _async_results(self._map, items)
        weakref.finalize(self, self._map.on_dropped)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> R_co:
        self._map.check_not_stopped()
        if (task := asyncio.current_task()) is not None:
            self._reader, self._loop = weakref.ref(task), task.get_loop()
            stop_if_cell_fails(self)
        return await anext(self._results)

    def _stop(self, error: BaseException) -> None:
        reader = self._reader()
        is_still_read = reader is not None and not reader.done()  # By a task in the background.
        if not (is_still_read or self._map.is_over):
            self._map.note_stop(error)
            self._closing = self._loop.create_task(self.aclose())

    async def aclose(self) -> None:
        """Submit no more items, and cancel the tasks that wait."""
        self._map.is_over = True
        await self._results.aclose()


def _results(state: _Map, client: BlockingClient) -> Generator[Any, None, None]:
    window, portal = state.window, client._portal
    try:
        while True:
            if (capacity := state.capacity) and (batch := state.items.take(capacity)):
                with state.sending(batch) as outgoing:
                    portal.run(window.send(outgoing))
            if not window.open:
                state.items.check_end()
                return
            yield from map(state.unwrap, portal.run(window.take(may_wait=not state.capacity)))
    except BaseException as error:
        state.note_stop(error)
        raise
    finally:
        state.is_over = True
        portal.clean_up(window.cancel())


async def _async_results(state: _Map, items: AsyncItems) -> AsyncGenerator[Any, None]:
    window = state.window
    try:
        async with aclosing(items):
            while window.open or not items.has_ended:
                if (capacity := state.capacity) and (batch := await items.atake(capacity)):
                    with state.sending(batch) as outgoing:
                        await window.send(outgoing)
                if state.capacity and (pause := items.pause):
                    await window.wait_during(pause)
                for outcome in await window.take(may_wait=not state.capacity):
                    yield state.unwrap(outcome)
            items.check_end()
    except BaseException as error:
        state.note_stop(error)
        raise
    finally:
        state.is_over = True
        await window.cancel()


@contextmanager
def counting(items: Items, handles: list[Any]) -> Iterator[None]:
    """Add a note to an error of `submit_each` that says how many items were submitted."""
    try:
        yield
        items.check_end()
    except BaseException as error:
        items.note_index(error)
        error.add_note(f"The first {len(handles):,} items were submitted before this.")
        is_certain = isinstance(error, (*UNSENDABLE, RequestRefused, NotCommitted))
        unanswered = items.taken - len(handles)
        if unanswered and not is_certain:
            error.add_note(f"The next {unanswered:,} were under way, and may be submitted too.")
        raise
