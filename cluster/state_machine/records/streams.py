"""A stream: the newest of the values that a task's runs have sent, as its output or its logs.

Values are opaque bytes. They share one buffer, because most are only a few bytes long.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable
from typing import Any, Final

from quorate.cluster.state_machine.records.sources import Sources

VALUE_BYTES: Final = 8  # What each value takes in addition to its own bytes.


class Stream:
    """Values are numbered from 0. The first `dropped` of them are no longer kept."""

    __slots__ = ("_base", "_content", "_ends", "dropped", "lease_token", "sources", "start")

    def __init__(self, lease_token: int) -> None:
        self.lease_token = lease_token  # The lease that has sent values last.
        self.start = 0  # The number of the first value of that lease.
        self.dropped = 0
        self.sources: Sources | None = None  # Only for the output of a task with steps.
        self._content = bytearray()
        # Where the content begins, and where each value ends. Both count the dropped bytes too.
        self._base = 0
        self._ends = array("Q")

    def __len__(self) -> int:
        return len(self._ends)

    def __repr__(self) -> str:
        return f"Stream{values_of_stream(self)}"

    @property
    def end(self) -> int:
        """The number that the next value gets."""
        return self.dropped + len(self._ends)

    @property
    def size(self) -> int:
        """The bytes that the kept values take."""
        return len(self._content) + VALUE_BYTES * len(self._ends)

    @property
    def memory(self) -> int:
        """The bytes that the kept values and their sources take."""
        return self.size if self.sources is None else self.size + self.sources.size

    def extend(self, values: Iterable[bytes]) -> None:
        """Append *values*."""
        for value in values:
            self._content += value
            self._ends.append(self._base + len(self._content))

    def skip_to(self, number: int) -> None:
        """Drop all values, and give the next one this *number*."""
        self.trim(0)
        self.dropped = number

    def trim(self, size_max: int) -> None:
        """Drop the oldest values until `size` is at most *size_max*, which must not be negative."""
        excess = self.size - size_max
        count = freed = 0
        while freed + VALUE_BYTES * count < excess:
            freed = self._ends[count] - self._base
            count += 1
        del self._content[:freed]
        del self._ends[:count]
        self._base += freed
        self.dropped += count
        if self.sources is not None:
            del self.sources.of_values[:count]

    def truncate(self, number: int) -> None:
        """Remove the values from this *number* on, which the next value gets again."""
        self.dropped = min(self.dropped, number)
        count = number - self.dropped
        del self._content[self._ends[count - 1] - self._base if count else 0 :]
        del self._ends[count:]
        assert self.sources is not None, "only steps replace a part of a stream"
        del self.sources.of_values[count:]

    def read(self, number: int, limit: int) -> tuple[bytes, ...]:
        """Up to *limit* values from this *number* on, which must not have been dropped."""
        at = number - self.dropped
        ends = [end - self._base for end in self._ends[at : at + limit]]
        if not ends:
            return ()
        begins = [self._ends[at - 1] - self._base if at else 0, *ends[:-1]]
        content = self._content
        return tuple([bytes(content[begin:end]) for begin, end in zip(begins, ends, strict=True)])


def size_of(values: Iterable[bytes]) -> int:
    """The bytes that *values* take in a stream."""
    return sum([len(value) + VALUE_BYTES for value in values])


def values_of_stream(stream: Stream | None) -> tuple[Any, ...] | None:
    """The fields of *stream*, for a snapshot."""
    if stream is None:
        return None
    numbers = stream.lease_token, stream.start, stream.dropped, stream._base
    sources = None if stream.sources is None else stream.sources.plain
    return *numbers, bytes(stream._content), tuple(stream._ends), sources


def stream_of_values(values: tuple[Any, ...] | None) -> Stream | None:
    """The inverse of `values_of_stream`."""
    if values is None:
        return None
    stream = Stream(values[0])
    stream.start, stream.dropped, stream._base, content, ends, sources = values[1:]
    stream.sources = None if sources is None else Sources.of_plain(sources)
    stream._content += content
    stream._ends.extend(ends)
    return stream
