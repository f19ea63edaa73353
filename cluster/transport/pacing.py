"""Limits a connection's unconfirmed bytes to about what its link carries in a tenth of a second.

A heartbeat cannot overtake bytes that the kernel or the network already has. So large frames wait
here and are sent in *parts*, between which urgent frames fit. The peer confirms each part with a
*receipt*, and the *window* limits the unconfirmed bytes. A write on a slow link then delays no
heartbeat for long, and buffered data cannot make a frozen node seem alive. This module does no I/O.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable

from quorate.base.errors import WireError
from quorate.cluster.transport.remains import HEADER_BYTES, Remains
from quorate.cluster.transport.wire import Channel, channel_of, pack_frame

QUEUED_SECONDS = 0.1  # How long bytes may wait in the network, beyond the shortest round trip.
WINDOW_BYTES_MIN = 32 * 1024
WINDOW_BYTES_MAX = 8 * 1024 * 1024
_PARTS_PER_WINDOW = 4
_PART_BYTES_MAX = 256 * 1024
_BURST_SECONDS = 0.005  # Parts that arrive within this time count as one burst.


class Pacer:
    """Sends one connection's frames in order, as fast as the window allows."""

    def __init__(self, write: Callable[[bytes], None], clock: Callable[[], float]) -> None:
        self.waiting_bytes = 0
        self.moved_at = -math.inf  # When a part was last sent, not counting snapshots and bodies.
        self.remains: Remains | None = None  # What the peer has kept from the last connection.
        self._write = write
        self._clock = clock
        # The unsent rest of each frame. The `obj` of such a view is still the whole frame.
        self._waiting: deque[memoryview] = deque()
        self._is_snapshot = False  # Whether the first waiting frame has snapshot or body data.
        self._window = WINDOW_BYTES_MIN
        # Running totals of bytes: sent, sent up to the last request for a receipt, and confirmed.
        self._sent = self._asked = self._confirmed = 0
        # The arrival time (by the peer's clock) and size of recent parts. The times of the receipts
        # would mislead, because receipts queue behind the peer's own data and arrive in bursts.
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
        if self._sent > self._asked + self._window // _PARTS_PER_WINDOW:
            self._send_part(b"")

    def confirmed(self, receipt: object) -> None:
        """Process a receipt, which says how many bytes the peer has received, and when.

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

    def poll(self, round_trip_seconds: float) -> None:
        """Refresh the window. Called regularly, so that an idle link's measurement expires."""
        self._round_trip_seconds = min(self._round_trip_seconds, round_trip_seconds)
        if self._sent > self._asked + WINDOW_BYTES_MIN // _PARTS_PER_WINDOW:
            self._send_part(b"")
        else:
            self._fit_window()

    def flush(self) -> None:
        """Send all waiting frames, because the connection is about to close."""
        self._send_parts(window=self._sent + self.waiting_bytes)  # Large enough for everything.

    def _fit_window(self) -> None:
        """Set the window to what the link has carried in a round trip plus `QUEUED_SECONDS`."""
        arrivals = self._arrivals
        idle_seconds = self._clock() - self._confirmed_at
        now = (arrivals[-1][0] + idle_seconds) if arrivals else 0.0  # By the peer's clock.
        round_trip = 0 if self._round_trip_seconds == math.inf else self._round_trip_seconds
        while arrivals and arrivals[0][0] < now - round_trip - QUEUED_SECONDS:
            arrivals.popleft()
        carried = sum(size for _, size in arrivals)
        # Parts that arrive in a burst were delayed by latency or a busy process, not by bandwidth.
        burst = sum(size for at, size in arrivals if at > now - _BURST_SECONDS)
        self._window = min(max(WINDOW_BYTES_MIN, carried, 2 * burst), WINDOW_BYTES_MAX)

    def _send_parts(self, window: int) -> None:
        size = min(window // _PARTS_PER_WINDOW + 1, _PART_BYTES_MAX)
        while self._waiting and self._sent - self._confirmed < window:
            if self.remains is not None:
                self._skip(self.remains)
            first = self._waiting[0]
            is_frame_start = len(first) == len(first.obj)  # type: ignore[arg-type]
            if is_frame_start:
                self._is_snapshot = channel_of(first) == Channel.SNAPSHOT
            if len(first) > size:
                self._waiting[0] = first[size:]
            else:
                self._waiting.popleft()
            if not self._is_snapshot:
                self.moved_at = self._clock()
            self.waiting_bytes -= len(first[:size])
            self._send_part(first[:size])
        if self._waiting and self._asked < self._sent:  # Only a receipt opens the window again.
            self._send_part(b"")

    def _skip(self, remains: Remains) -> None:
        """Skip the bytes of the first large frame that the peer has, once the header is sent."""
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
        """Send *part*, and so ask for a receipt. An empty part only asks for the receipt."""
        self._sent = self._asked = self._sent + len(part)
        self._write(pack_frame(Channel.PART, (part, self._sent)))
