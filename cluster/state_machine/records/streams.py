"""A stream: the newest of the values that a task's runs have sent, as its output or its logs.

Values are opaque bytes. They share one buffer, because most are only a few bytes long. When the
buffer has grown, it is stored as one body. So a stream is parts of bodies, followed by its buffer.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

from quorate.base.values.constants import VALUE_BYTES
from quorate.base.values.payloads import INLINE_BYTES_MAX, Body, Stored
from quorate.cluster.state_machine.records.sources import Sources

SPAN_BYTES: Final = 350  # The memory of a `Span`, with its reference.
# Values that are shorter on average stay in the buffer, because storing them would save little.
STORED_AVERAGE_MIN: Final = 32


class Span(NamedTuple):
    """A part of a stored body that consists of whole values."""

    body: Stored
    begin: int
    end: int


class Stretch(NamedTuple):
    """Consecutive values of a stream, which can be moved as one block."""

    spans: list[Span]
    content: bytes  # The bytes from the buffer, which follow the spans.
    begin: int  # The byte offset in the stream at which the first value began.
    ends: array[int]  # The offset at which each value ended.


class Stream:
    """Values are numbered from 0. The first `dropped` of them are no longer kept."""

    __slots__ = (
        "_base",
        "_content",
        "_ends",
        "_span_ends",
        "dropped",
        "lease_token",
        "sources",
        "spans",
        "start",
        "stored",
    )

    def __init__(self, lease_token: int) -> None:
        self.lease_token = lease_token  # The lease that has sent values last.
        self.start = 0  # `end` minus how many values that lease has sent.
        self.dropped = 0
        self.sources: Sources | None = None  # Only for the output of a task with steps.
        self._content = bytearray()
        # Where the content begins, and where each value ends. Both count the dropped bytes too.
        self._base = 0
        self._ends = array("Q")
        self.spans: list[Span] = []  # Several of them may be parts of one body.
        self.stored = 0  # The size of these bodies, including values that were dropped.
        self._span_ends: list[int] = []  # Counted like `_ends`.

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
        """The bytes that the kept values take, wherever they are."""
        stored = self._buffer_begin - self._base
        return stored + len(self._content) + VALUE_BYTES * len(self._ends)

    @property
    def memory(self) -> int:
        """The bytes that the kept values and their sources take in the state."""
        size = len(self._content) + VALUE_BYTES * len(self._ends) + SPAN_BYTES * len(self.spans)
        return size if self.sources is None else size + self.sources.size

    @property
    def _buffer_begin(self) -> int:
        return self._span_ends[-1] if self.spans else self._base

    def extend(self, values: Iterable[bytes]) -> None:
        """Append *values*."""
        begin = self._buffer_begin
        for value in values:
            self._content += value
            self._ends.append(begin + len(self._content))

    def stretch(self, number: int, count: int) -> Stretch:
        """Copy *count* values (at least one) from *number* on, for `put_back` after `truncate`."""
        at = number - self.dropped
        offset = self._buffer_begin
        ends = self._ends[at : at + count]
        begin = position = self._ends[at - 1] if at else self._base
        spans = []
        index = bisect_right(self._span_ends, begin)
        while position < min(ends[-1], offset):
            end = min(ends[-1], self._span_ends[index])
            spans.append(self._part(index, position, end))
            position, index = end, index + 1
        content = self._content[max(0, begin - offset) : max(0, ends[-1] - offset)]
        return Stretch(spans, bytes(content), begin, ends)

    def put_back(self, stretch: Stretch) -> None:
        """Append values that `truncate` has removed."""
        shift = self._buffer_begin + len(self._content) - stretch.begin
        for span in stretch.spans:
            self._add_span(span)
        self._content += stretch.content
        self._ends.extend([end + shift for end in stretch.ends])

    def store_buffer(self, store: Callable[[bytes], Body]) -> None:
        """Turn the buffer into a body, if that saves memory. *store* is `State.store`."""
        size = len(self._content)
        count = len(self._ends) - bisect_right(self._ends, self._buffer_begin)
        if size > INLINE_BYTES_MAX and size >= STORED_AVERAGE_MIN * count:
            body = store(bytes(self._content))
            assert isinstance(body, Stored), "every version with streams stores bodies"
            self._content = bytearray()
            self._add_span(Span(body, 0, size))

    def _add_span(self, span: Span) -> None:
        assert not self._content, "stored values must come before those in the buffer"
        end = self._buffer_begin + span.end - span.begin
        if not self.spans or self.spans[-1].body != span.body:
            self.stored += span.body.size
        # A span that continues the last one is merged with it.
        if self.spans and (self.spans[-1].body, self.spans[-1].end) == (span.body, span.begin):
            span = Span(span.body, self.spans.pop().begin, span.end)
            self._span_ends.pop()
        self.spans.append(span)
        self._span_ends.append(end)

    def skip_to(self, number: int) -> None:
        """Drop all values, and give the next one this *number*."""
        self.trim(0)
        self.dropped = number

    def trim(self, size_max: int) -> None:
        """Drop the oldest values until `size` is at most *size_max*, which must not be negative."""
        excess = self.size - size_max
        count = freed = 0  # How many values go, and the bytes of their contents.
        while freed + VALUE_BYTES * count < excess:
            freed = self._ends[count] - self._base
            count += 1
        base = self._base + freed
        del self._content[: max(0, base - self._buffer_begin)]
        gone = bisect_right(self._span_ends, base)
        if gone:  # The first remaining span may share its body with a removed span.
            self.stored -= bodies_size(self.spans[: gone + 1])
            self.stored += bodies_size(self.spans[gone : gone + 1])
        del self._ends[:count], self.spans[:gone], self._span_ends[:gone]
        if self.spans:
            self.spans[0] = self._part(0, base, self._span_ends[0])
        self._base = base
        self.dropped += count
        if self.sources is not None:
            del self.sources.of_values[:count]

    def truncate(self, number: int) -> None:
        """Remove the values from this *number* on, which the next value gets again."""
        self.dropped = min(self.dropped, number)
        count = number - self.dropped
        end = self._ends[count - 1] if count else self._base
        del self._content[max(0, end - self._buffer_begin) :]
        at = bisect_right(self._span_ends, end)
        begin = self._span_ends[at - 1] if at else self._base
        # If the cut falls inside a span, the part before it stays.
        rest = self._part(at, begin, end) if at < len(self.spans) and begin < end else None
        del self.spans[at:], self._span_ends[at:]
        self.stored = bodies_size(self.spans)
        if rest is not None:
            self._add_span(rest)
        del self._ends[count:]
        assert self.sources is not None, "only steps replace a part of a stream"
        del self.sources.of_values[count:]

    def read(self, number: int, limit: int) -> tuple[bytes | Span, ...]:
        """Up to *limit* values from this *number* on, which must not have been dropped."""
        at = number - self.dropped
        ends = self._ends[at : at + limit]
        if not ends:
            return ()
        begin = self._ends[at - 1] if at else self._base
        content, offset = self._content, self._buffer_begin
        values: list[bytes | Span] = []
        for end in ends:
            if begin < end <= offset:  # It is in a stored body. An empty value is in none.
                values.append(self._part(bisect_left(self._span_ends, end), begin, end))
            else:
                values.append(bytes(content[begin - offset : end - offset]))
            begin = end
        return tuple(values)

    def _part(self, at: int, begin: int, end: int) -> Span:
        """The part of the span with the index *at* between two byte offsets in the stream."""
        span = self.spans[at]
        shift = span.end - self._span_ends[at]
        return Span(span.body, begin + shift, end + shift)


def size_of(values: Iterable[bytes]) -> int:
    """The bytes that *values* take in a stream."""
    return sum([len(value) + VALUE_BYTES for value in values])


def bodies_size(spans: list[Span]) -> int:
    """The size of the bodies that *spans* are parts of."""
    return sum({span.body.number: span.body.size for span in spans}.values())


def values_of_stream(stream: Stream | None) -> tuple[Any, ...] | None:
    """The fields of *stream*, for a snapshot."""
    if stream is None:
        return None
    numbers = stream.lease_token, stream.start, stream.dropped, stream._base
    sources = None if stream.sources is None else stream.sources.plain
    return *numbers, bytes(stream._content), tuple(stream._ends), sources, tuple(stream.spans)


def stream_of_values(values: tuple[Any, ...] | None) -> Stream | None:
    """The inverse of `values_of_stream`."""
    if values is None:
        return None
    stream = Stream(values[0])
    stream.start, stream.dropped, stream._base, content, ends, sources, spans = values[1:]
    stream.sources = None if sources is None else Sources.of_plain(sources)
    for span in spans:
        stream._add_span(Span(*span))
    stream._content += content
    stream._ends.extend(ends)
    return stream
