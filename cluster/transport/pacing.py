"""Keeps a connection's bytes in flight to what its link carries in a tenth of a second.

A heartbeat cannot overtake bytes that the kernel or the network already has. So large frames wait
here, and go out in parts, between which urgent frames fit. A write on a slow link then delays no
heartbeat for long, and no buffer speaks for a node that has frozen. This module does no I/O.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable

from quorate.cluster.errors import WireError
from quorate.cluster.transport.remains import HEADER_BYTES, Remains
from quorate.cluster.transport.wire import Channel, channel_of, pack_frame

PACED_VERSION = 6  # Nodes that support this state machine version understand parts and receipts.
QUEUED_SECONDS = 0.1  # How long bytes may wait in the network, beyond the shortest round trip.
WINDOW_BYTES_MIN = 32 * 1024
WINDOW_BYTES_MAX = 8 * 1024 * 1024
_PARTS_A_WINDOW = 4
_PART_BYTES_MAX = 256 * 1024
_TOGETHER_SECONDS = 0.005


class Pacer:
    """The frames that one connection sends in order. The peer confirms each part with a receipt."""

    def __init__(self, write: Callable[[bytes], None], clock: Callable[[], float]) -> None:
        self.waiting_bytes = 0
        self.moved_at = -math.inf  # When the link last took a part of entries or of commands.
        self.remains: Remains | None = None  # What the peer has kept from the last connection.
        self._write = write
        self._clock = clock
        self._waiting: deque[memoryview] = deque()
        self._is_copy = False  # Whether the first of these belongs to a snapshot or to bodies.
        self._window = WINDOW_BYTES_MIN
        # Counts of bytes: those that were sent, for which a receipt was asked, and that have one.
        self._sent = self._asked = self._confirmed = 0
        # When recent parts have arrived, by the peer's clock, and their bytes. The times of their
        # receipts would mislead: those wait behind the peer's own data, and then come together.
        self._arrivals: deque[tuple[float, int]] = deque()
        self._confirmed_at = -math.inf
        self._round_trip_seconds = math.inf

    def send(self, frame: bytes) -> None:
        """Send *frame* after all earlier ones."""
        if self._waiting or self._sent + len(frame) > self._confirmed + self._window:
            self._waiting.append(memoryview(frame))
            self.waiting_bytes += len(frame)
            self._send_parts(self._window)
            return
        self._write(frame)
        self._sent += len(frame)
        if self._sent > self._asked + self._window // _PARTS_A_WINDOW:
            self._send_part(b"")

    def confirmed(self, receipt: object) -> None:
        """The peer says how many bytes it has received, and when.

        Raises:
            WireError: no such receipt was asked for.
        """
        match receipt:
            case [int(count), float(arrived_at)] if self._confirmed <= count <= self._asked:
                self._arrivals.append((arrived_at, count - self._confirmed))
                self._confirmed, self._confirmed_at = count, self._clock()
            case _:
                raise WireError(f"invalid receipt: {receipt!r:.40}")
        self._fit_window()
        self._send_parts(self._window)

    def look(self, round_trip_seconds: float) -> None:
        """Call this regularly, so that an idle connection does not rely on an old measurement."""
        self._round_trip_seconds = min(self._round_trip_seconds, round_trip_seconds)
        if self._sent > self._asked + WINDOW_BYTES_MIN // _PARTS_A_WINDOW:
            self._send_part(b"")
        else:
            self._fit_window()

    def flush(self) -> None:
        """Send all that waits, because the connection is about to close."""
        self._send_parts(self._sent + self.waiting_bytes)

    def _fit_window(self) -> None:
        """The window is what the link has carried in the time that a byte may be under way."""
        arrivals, idle_seconds = self._arrivals, self._clock() - self._confirmed_at
        now = arrivals[-1][0] + idle_seconds if arrivals else 0.0
        round_trip = 0 if self._round_trip_seconds == math.inf else self._round_trip_seconds
        while arrivals and arrivals[0][0] < now - round_trip - QUEUED_SECONDS:
            arrivals.popleft()
        carried = sum(size for _, size in arrivals)
        # A busy process or the distance has held up parts that arrive together, not the link.
        together = sum(size for at, size in arrivals if at > now - _TOGETHER_SECONDS)
        self._window = min(max(WINDOW_BYTES_MIN, carried, 2 * together), WINDOW_BYTES_MAX)

    def _send_parts(self, window: int) -> None:
        size = min(window // _PARTS_A_WINDOW + 1, _PART_BYTES_MAX)
        while self._waiting and self._sent - self._confirmed < window:
            if self.remains is not None:
                self._skip(self.remains)
            first = self._waiting[0]
            if len(first) == len(first.obj):  # type: ignore[arg-type]
                self._is_copy = channel_of(first) == Channel.SNAPSHOT
            if len(first) > size:
                self._waiting[0] = first[size:]
            else:
                self._waiting.popleft()
            if not self._is_copy:
                self.moved_at = self._clock()
            self.waiting_bytes -= len(first[:size])
            self._send_part(first[:size])
        if self._waiting and self._asked < self._sent:
            self._send_part(b"")

    def _skip(self, remains: Remains) -> None:
        """Leave out what the peer has of the first large frame, once its header is sent."""
        frame = memoryview(self._waiting[0].obj)
        sent = len(frame) - len(self._waiting[0])
        if not HEADER_BYTES <= sent < remains.size < len(frame):
            return
        self.remains = None
        if Remains.of(frame[: remains.size]) == remains:
            self._write(pack_frame(Channel.REMAINS, ["use"]))
            self._waiting[0] = frame[remains.size :]
            self.waiting_bytes -= remains.size - sent

    def _send_part(self, part: bytes | memoryview) -> None:
        self._sent = self._asked = self._sent + len(part)
        self._write(pack_frame(Channel.PART, (part, self._sent)))
