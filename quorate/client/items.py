"""Turns the items of iterables into batches of submissions. It sends nothing.

Use it on the caller's thread: an iterable may belong to that thread, as a database's cursor does.
"""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator, Iterable, Sequence
from contextlib import suppress
from itertools import repeat
from operator import length_hint
from typing import Any

import msgpack

from quorate.client.submissions import Submission, Submittable, check_data, submission_of
from quorate.cluster.system.clocks import monotonic_seconds
from quorate.conversion.annotations import shown
from quorate.conversion.refusals import UNSENDABLE
from quorate.conversion.values import simplified

BATCH_TASKS_MAX = 1_000
BATCH_BYTES = 512 << 10  # A batch ends with the item that reaches this.
BATCH_SECONDS = 0.1  # Likewise, so that the items of a slow generator start soon.
_INDEX = "This is the item at index {:,}."

AnyIterable = Iterable[Any] | AsyncIterable[Any]


class Items:
    """Each iterable is for one parameter of *task*. As with `map`, the shortest one decides."""

    def __init__(self, task: Submittable[..., Any] | str, iterables: Sequence[Any]) -> None:
        self.name = getattr(task, "name", task)
        if not iterables:
            raise TypeError(f"{self.name}: give one iterable for each parameter")
        for each in iterables:
            if isinstance(each, str | bytes) or not _is_iterable(each):
                raise TypeError(
                    f"{self.name}: each argument must be an iterable of items, not {shown(each)}."
                    " To give every task the same value, pass itertools.repeat(value)"
                )
        if shared := getattr(task, "options", {}).keys() & {"id", "idempotency_key"}:
            raise TypeError(f"{self.name}: many tasks cannot share the option {min(shared)}")
        if check := getattr(task, "_check_iterables", None):
            check(len(iterables))
        self._task, self._iterables = task, iterables
        self._calls: Any = None
        self._batch: list[Submission[Any]] = []
        self._bytes, self._until = 0, 0.0
        self.taken = 0
        self.has_ended = False
        self._error: Exception | None = None

    def total(self) -> int | None:
        """The number of items, if it is known in advance."""
        finite = [each for each in self._iterables if not _is_endless(each)]
        with suppress(TypeError, ValueError):
            return min(map(len, finite))
        return None

    def take(self, count: int = BATCH_TASKS_MAX) -> list[Submission[Any]]:
        """Return the next batch. It is empty only at the end."""
        self._calls = self._calls or zip(*self._iterables, strict=False)
        self._begin()
        while not self.has_ended:
            try:
                arguments = next(self._calls)
            except Exception as error:  # noqa: BLE001 - See `check_end`.
                self._end(error)
            else:
                if self._fills(arguments, count):
                    break
        return self._batch

    async def atake(self, count: int = BATCH_TASKS_MAX) -> list[Submission[Any]]:
        """Like `take`, and the iterables may be asynchronous."""
        self._calls = self._calls or [_async_iterator(each) for each in self._iterables]
        self._begin()
        while not self.has_ended:
            try:
                arguments = [await anext(each) for each in self._calls]
            except Exception as error:  # noqa: BLE001 - See `check_end`.
                self._end(error)
            else:
                if self._fills(arguments, count):
                    break
        return self._batch

    def check_end(self) -> None:
        """Raise what an iterable has raised. As with Python's `map`, the earlier items go first."""
        error, self._error = self._error, None
        if error is not None:
            raise error

    def note_index(self, error: BaseException) -> None:
        """If a value of the last batch has caused *error*, let it say which."""
        if isinstance(error, Exception):
            for index, each in enumerate(self._batch, self.taken - len(self._batch)):
                try:
                    check_data([each], error)
                except type(error):
                    error.add_note(_INDEX.format(index))
                    return

    def _end(self, error: Exception) -> None:
        self.has_ended = True
        if not isinstance(error, StopIteration | StopAsyncIteration):
            self._error = error

    def _begin(self) -> None:
        self._batch, self._bytes, self._until = [], 0, monotonic_seconds() + BATCH_SECONDS

    def _fills(self, arguments: Sequence[Any], count: int) -> bool:
        try:
            submission = submission_of(self._task, arguments, {})
        except UNSENDABLE as error:
            error.add_note(_INDEX.format(self.taken))
            raise
        with suppress(*UNSENDABLE):  # Sending it gives the better message.
            packed = msgpack.packb(submission.data, default=simplified)
            self._bytes += len(packed)
            # A generator may change one object, and yield it again.
            submission.data = msgpack.unpackb(packed, strict_map_key=False)
        self._batch.append(submission)
        self.taken += 1
        is_full = len(self._batch) >= min(count, BATCH_TASKS_MAX) or self._bytes >= BATCH_BYTES
        return is_full or monotonic_seconds() >= self._until


def _is_iterable(value: object) -> bool:
    return any(hasattr(value, name) for name in ("__iter__", "__aiter__", "__getitem__"))


def _is_endless(iterable: object) -> bool:
    return isinstance(iterable, repeat) and length_hint(iterable, -1) < 0


async def _async_iterator(iterable: AnyIterable) -> AsyncIterator[Any]:
    if isinstance(iterable, AsyncIterable):
        async for each in iterable:
            yield each
    else:
        for each in iterable:
            yield each
