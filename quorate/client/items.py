"""Turns the items of iterables into batches of submissions. It sends nothing.

Use it on the caller's thread: an iterable may belong to that thread, as a database's cursor does.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterable, AsyncIterator, Iterable, Sequence
from contextlib import suppress
from operator import length_hint
from typing import Any

import msgpack

from quorate.base.system.clocks import monotonic_seconds
from quorate.base.values.constants import BATCH_TASKS_MAX
from quorate.client.submissions import Submission, Submittable, check_data, submission_of
from quorate.conversion.annotations import short_repr
from quorate.conversion.refusals import UNSENDABLE
from quorate.conversion.sizes import check_size
from quorate.conversion.values import simplified

BATCH_BYTES = 512 << 10  # A batch ends with the item that reaches this size.
BATCH_SECONDS = 0.1  # A batch also ends after this time, so a slow generator's items start soon.
# An async iterable that has not ended its batch after this time has *paused*.
PAUSE_SECONDS = 2 * BATCH_SECONDS
_INDEX = "This is the item at index {:,}."
_SHARED = frozenset({"id", "idempotency_key", "unique_key"})  # They would make all items one task.
_FILLERS = (
    itertools.repeat,
    itertools.count,
    itertools.cycle,
)  # These may be longer than the other iterables.
_END = object()  # Stands for the item of an iterable that has ended.

AnyIterable = Iterable[Any] | AsyncIterable[Any]


class Items:
    """Zips *iterables*, one for each parameter of *task*, into batches of submissions."""

    def __init__(self, task: Submittable[..., Any] | str, iterables: Sequence[Any]) -> None:
        self.name = getattr(task, "name", task)
        if not iterables:
            raise TypeError(f"{self.name}: give one iterable for each parameter")
        for iterable in iterables:
            if isinstance(iterable, str | bytes) or not _is_iterable(iterable):
                raise TypeError(
                    f"{self.name}: each argument must be an iterable of items, not"
                    f" {short_repr(iterable)}. To give every task the same value, pass"
                    " itertools.repeat(value)"
                )
        if shared := getattr(task, "options", {}).keys() & _SHARED:
            raise TypeError(
                f"{self.name}: many tasks cannot share the option {min(shared)}. Give each"
                " submission its own, and pass them to submit_many"
            )
        lengths = {len(iterable) for iterable in iterables if isinstance(iterable, Sequence)}
        if len(lengths) > 1:
            raise self._unequal(min(lengths))
        self._task, self._iterables = task, iterables
        self._zipped: Any = None  # The zipped iterables, from the first `take` on.
        self._batch: list[Submission[Any]] = []  # The batch that was taken last.
        self._next: list[Submission[Any]] = []  # The batch that is being filled.
        self._bytes = 0  # The size of its data.
        self._count_max = 0  # It is full with this many tasks,
        self._until = 0.0  # or at this time.
        self.taken = 0  # How many items were returned in batches.
        self.has_ended = False
        self._error: Exception | None = None  # What an iterable has raised, until `check_end`.

    def total(self) -> int | None:
        """The number of items, if it is known in advance."""
        finite = [iterable for iterable in self._iterables if not _is_endless(iterable)]
        with suppress(TypeError, ValueError):
            return min(map(len, finite))
        return None

    def take(self, count: int = BATCH_TASKS_MAX) -> list[Submission[Any]]:
        """Return the next batch. It is empty only at the end."""
        self._zipped = self._zipped or itertools.zip_longest(*self._iterables, fillvalue=_END)
        self._begin(count)
        while not self.has_ended:
            try:
                arguments = next(self._zipped)
                self._check_lengths(arguments)
            except Exception as error:  # noqa: BLE001 - See `check_end`.
                self._end(error)
            else:
                if self._add_item(arguments):
                    break
        return self._hand_over()

    def check_end(self) -> None:
        """Raise an iterable's error, which `take` defers so that the earlier items go first."""
        error, self._error = self._error, None
        if error is not None:
            raise error

    def note_index(self, error: BaseException) -> None:
        """If an item of the last batch has caused *error*, add a note with the item's index."""
        if isinstance(error, Exception):
            for index, submission in enumerate(self._batch, self.taken - len(self._batch)):
                try:
                    check_data([submission], error)
                except type(error):
                    error.add_note(_INDEX.format(index))
                    return

    def _check_lengths(self, arguments: Sequence[Any]) -> None:
        """Raise `StopIteration` if the iterables have ended, and `ValueError` if only some have."""
        if id(_END) not in map(id, arguments):  # `==` may not work for an item, such as an array.
            return
        for argument, iterable in zip(arguments, self._iterables, strict=True):
            if argument is not _END and not isinstance(iterable, _FILLERS):
                raise self._unequal(self.taken + len(self._next))
        raise StopIteration

    def _unequal(self, length: int) -> ValueError:
        return ValueError(
            f"{self.name}: one iterable ends at index {length:,}, but another has more items. To"
            " leave those out, cut it with itertools.islice"
        )

    def _end(self, error: Exception) -> None:
        self.has_ended = True
        if not isinstance(error, StopIteration):
            self._error = error

    def _begin(self, count: int) -> None:
        """Set the limits of the next batch."""
        self._count_max, self._bytes = min(count, BATCH_TASKS_MAX), 0
        self._until = monotonic_seconds() + BATCH_SECONDS

    def _hand_over(self) -> list[Submission[Any]]:
        """End the batch that is being filled, count its items as taken, and return it."""
        self._batch, self._next = self._next, []
        self.taken += len(self._batch)
        self._count_max = 0  # An item that comes after a pause is a batch of its own.
        return self._batch

    def _add_item(self, arguments: Sequence[Any]) -> bool:
        """Add a submission to the next batch. Returns whether the batch is now full."""
        try:
            submission = submission_of(self._task, arguments, {})
            check_size(submission.data, what="data")
        except UNSENDABLE as error:
            error.add_note(_INDEX.format(self.taken + len(self._next)))
            raise
        with suppress(*UNSENDABLE):  # Sending it gives the better message.
            packed = msgpack.packb(submission.data, default=simplified)
            self._bytes += len(packed)
            # Keep a copy, because a generator may change one object and yield it again.
            submission.data = msgpack.unpackb(packed, strict_map_key=False)
        self._next.append(submission)
        is_full = len(self._next) >= self._count_max or self._bytes >= BATCH_BYTES
        return is_full or monotonic_seconds() >= self._until


class AsyncItems(Items):
    """Like `Items`, and the iterables may be asynchronous. Close it after use.

    A separate asyncio task reads the iterables, so that the caller can go on during a pause. It is
    always the same task, because a generator may keep a task group or a context variable open.
    """

    def __init__(self, task: Submittable[..., Any] | str, iterables: Sequence[Any]) -> None:
        super().__init__(task, iterables)
        self._reader: asyncio.Task[None] | None = None
        self._batch_requested = asyncio.Event()
        self._filled: asyncio.Future[None] | None = None  # Done when the reader ends a batch.

    @property
    def pause(self) -> asyncio.Future[None] | None:
        """If an iterable has paused, a future that is done when it goes on or ends."""
        return None if self._filled is None or self._filled.done() else self._filled

    async def atake(self, count: int = BATCH_TASKS_MAX) -> list[Submission[Any]]:
        """Return the next batch. It is empty at the end, and during a `pause`."""
        if not any(isinstance(iterable, AsyncIterable) for iterable in self._iterables):
            return self.take(count)
        self._reader = self._reader or asyncio.create_task(self._read())
        # After a pause, the reader is still filling the previous batch, or has an item ready.
        if not (self._next or self.pause or self._reader.done()):
            self._begin(count)
            self._filled = asyncio.get_running_loop().create_future()
            self._batch_requested.set()
            await asyncio.wait([self._filled], timeout=PAUSE_SECONDS)
        if self._reader.done():
            self._reader.result()  # Raises the error of an invalid item.
        return self._hand_over()

    async def aclose(self) -> None:
        """Stop reading. An iterable that has paused is cancelled."""
        self.has_ended = True
        if self._reader is not None:
            self._reader.cancel()
            await asyncio.gather(self._reader, return_exceptions=True)

    async def _read(self) -> None:
        iterators = [_async_iterator(iterable) for iterable in self._iterables]
        while not self.has_ended:
            await self._batch_requested.wait()
            self._batch_requested.clear()
            try:
                await self._fill(iterators)
            finally:
                assert self._filled is not None
                self._filled.set_result(None)

    async def _fill(self, iterators: list[AsyncIterator[Any]]) -> None:
        while not self.has_ended:
            try:
                arguments = [await anext(iterator, _END) for iterator in iterators]
                self._check_lengths(arguments)
            except Exception as error:  # noqa: BLE001 - See `check_end`.
                self._end(error)
            else:
                if self._add_item(arguments):
                    return


def _is_iterable(value: object) -> bool:
    return any(hasattr(value, name) for name in ("__iter__", "__aiter__", "__getitem__"))


def _is_endless(iterable: object) -> bool:
    return isinstance(iterable, itertools.repeat) and length_hint(iterable, -1) < 0


async def _async_iterator(iterable: AnyIterable) -> AsyncIterator[Any]:
    if isinstance(iterable, AsyncIterable):
        async for item in iterable:
            yield item
    else:
        for item in iterable:
            yield item
