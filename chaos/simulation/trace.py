"""Shows a simulated run: as a log of events, or as a diagram of messages between nodes.

The log has one line per event, such as `+2.88 s node2 leads term 4`. The diagram covers a short
window of the run, because a whole run would be unreadable; `message_diagram.py` draws it.
"""

from __future__ import annotations

import textwrap
from collections.abc import Callable

from quorate.base.errors import QuorateError
from quorate.chaos.simulation.history import Outcome
from quorate.chaos.simulation.message_diagram import Arrow, Mark, draw
from quorate.chaos.simulation.runner import Simulation
from quorate.cluster.transport.wire import FRAME_BYTES_MAX, FrameReader

LINE_MAX = 110  # The characters that fit into a drawing of three nodes.


class Recorder:
    """Records the messages and events within a time window."""

    def __init__(self, simulation: Simulation, *, since: float, until: float) -> None:
        self.arrows: list[Arrow] = []
        self.marks: list[Mark] = []
        self.since = since
        self.until = until
        self._world = simulation.world
        self.names = [node.name for node in simulation.cluster.nodes]
        simulation.cluster.network.observe = self._observe
        previous_log = simulation.judge.log

        def log(sentence: str) -> None:
            previous_log(sentence)
            self._mark(sentence)

        simulation.judge.log = log

    def _mark(self, sentence: str) -> None:
        self.marks += [Mark(self._world.now, line) for line in textwrap.wrap(sentence, LINE_MAX)]

    def _observe(self, source: str, target: str, sent_at: float, content: bytes) -> None:
        now = self._world.now
        if sent_at <= self.until and now >= self.since:
            self.arrows.append(Arrow(sent_at, now, source, target, kind_of(content)))

    def svg(self) -> str:
        """Draw the recorded messages and events."""
        return draw(self.names, self.arrows, self.marks, since=self.since, until=self.until)


def kind_of(content: bytes) -> str:
    """The type of the first message in a frame, or `bytes` if *content* is not a whole frame."""
    reader = FrameReader()
    reader.bytes_max = FRAME_BYTES_MAX
    try:
        for channel, messages in reader.feed(content):
            if isinstance(messages, list) and messages and isinstance(messages[0], dict):
                return str(messages[0].get("type", channel.name.lower()))
            return channel.name.lower()
    except QuorateError:
        pass
    return "bytes"


QUIET_SECONDS = 1.0  # How often the log gets a line that summarizes the clients' requests.


class Narrator:
    """Writes a simulation's events as log lines.

    It replaces the judge's log, so create it before a `Recorder`, which adds to that log.
    """

    def __init__(self, simulation: Simulation, write: Callable[[str], None]) -> None:
        self._simulation = simulation
        self._write = write
        self._reported_attempts = 0
        simulation.judge.log = self.say
        simulation.world.after(QUIET_SECONDS, self._summarize)

    def say(self, sentence: str) -> None:
        """Write one line, with the simulated time."""
        self._write(f"+{self._simulation.world.now:.2f} s {sentence}")

    def _summarize(self) -> None:
        attempts = self._simulation.history.attempts
        fresh = attempts[self._reported_attempts :]
        self._reported_attempts = len(attempts)
        if fresh:
            done = sum(attempt.outcome is Outcome.OK for attempt in fresh)
            open_ = sum(attempt.outcome is Outcome.OPEN for attempt in fresh)
            self.say(f"    requests of clients: {len(fresh)} new, {done} done, {open_} waiting")
        self._simulation.world.after(QUIET_SECONDS, self._summarize)
