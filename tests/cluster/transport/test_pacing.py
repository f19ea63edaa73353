"""A paced connection fills its link, and keeps little in it."""

from __future__ import annotations

import heapq
import itertools
import random

import pytest

from quorate.base.errors import WireError
from quorate.cluster.transport.pacing import WINDOW_BYTES_MIN, Pacer
from quorate.cluster.transport.wire import OVERSIZED_BYTES_MAX, Channel, FrameReader, pack_frame


def reader():
    made = FrameReader()
    made.bytes_max = OVERSIZED_BYTES_MAX
    return made


class Link:
    """A link with a buffer of any size, and a peer that reads every *turn* seconds.

    The peer's receipts wait behind its own data, and come every *turn_back* seconds.
    """

    def __init__(self, bytes_per_second, round_trip, turn=0.0, turn_back=0.0):
        self.turn_back = turn_back
        self.now = self.free_at = self.longest_wait = 0.0
        self.bytes_per_second, self.round_trip, self.turn = bytes_per_second, round_trip, turn
        self.arrived = []
        self.pacer = Pacer(self._write, lambda: self.now)
        self.pacer.poll(round_trip)
        self._events, self._numbers = [], itertools.count()
        self._outer, self._inner = reader(), reader()

    def _write(self, frame):
        self.free_at = max(self.free_at, self.now) + len(frame) / self.bytes_per_second
        self.longest_wait = max(self.longest_wait, self.free_at - self.now)
        at = self.free_at + self.round_trip
        at += -at % self.turn if self.turn else 0
        back_at = at + (-at % self.turn_back if self.turn_back else 0)
        heapq.heappush(self._events, (round(back_at, 9), next(self._numbers), at, frame))

    def run(self):
        """Deliver all that was sent. Returns how long that took."""
        began = self.now
        while self._events:
            self.now, _, arrived_at, frame = heapq.heappop(self._events)
            for channel, content in self._outer.feed(frame):
                if channel is Channel.PART:
                    self.arrived += [whole for _, whole in self._inner.feed(content[0])]
                    self.pacer.confirmed([content[1], arrived_at + 1_000])
                else:
                    self.arrived.append(content)
        return self.now - began

    def send(self, *sizes):
        contents = [bytes([number % 256]) * size for number, size in enumerate(sizes)]
        for each in contents:
            self.pacer.send(pack_frame(Channel.RAFT, each))
        return contents


@pytest.mark.parametrize("seed", range(3))
def test_frames_of_any_size_arrive_whole_and_in_order(seed):
    dice, link, sent = random.Random(seed), Link(1e6, 0.01), []

    for _ in range(10):
        sent += link.send(*(int(10 ** dice.uniform(0, 5.3)) for _ in range(dice.randint(1, 9))))
        if dice.random() < 0.5:
            link.run()
    link.run()

    assert link.arrived == sent


@pytest.mark.parametrize("round_trip", [0.0005, 0.08, 0.3])
@pytest.mark.parametrize("bytes_per_second", [250_000, 2_500_000])
@pytest.mark.parametrize("sizes", [[4_000_000], [8_000] * 500], ids=["one", "many"])
def test_a_slow_link_is_busy_but_holds_little(bytes_per_second, round_trip, sizes):
    link = Link(bytes_per_second, round_trip)

    link.send(*sizes)

    assert link.run() < 1.05 * sum(sizes) / bytes_per_second + 12 * round_trip
    assert link.longest_wait < 0.2 + round_trip / 3


def test_a_busy_peer_is_not_taken_for_a_slow_link():
    link = Link(1e9, 0.0005, turn=0.3)

    link.send(8_000_000)

    assert link.run() < 10 * link.turn


def test_receipts_that_come_together_are_not_taken_for_a_fast_link():
    link = Link(250_000, 0.0005, turn_back=0.3)

    link.send(4_000_000)
    link.run()

    assert link.longest_wait < 0.2


def test_an_idle_connection_forgets_that_its_link_was_fast():
    link = Link(1e9, 0.0005)
    link.send(8_000_000)
    link.run()
    link.now, link.bytes_per_second = link.now + 1, 500_000
    link.pacer.poll(0.0005)

    link.send(900_000)
    link.run()

    assert link.longest_wait < 0.2


def test_a_silent_peer_gets_one_window_and_the_rest_when_the_connection_closes():
    link = Link(1e9, 0.0005)

    sent = link.send(900_000)
    waiting = link.pacer.waiting_bytes
    link.pacer.flush()

    assert 900_000 - 2 * WINDOW_BYTES_MIN < waiting < 900_000
    assert link.pacer.waiting_bytes == 0
    link.run()
    assert link.arrived == sent


@pytest.mark.parametrize("count", [-1, 10**9, "1", None])
def test_a_receipt_for_bytes_that_were_not_sent_is_refused(count):
    link = Link(1e9, 0.0005)
    link.send(900_000)

    with pytest.raises(WireError, match="invalid receipt"):
        link.pacer.confirmed([count, 0.0])
