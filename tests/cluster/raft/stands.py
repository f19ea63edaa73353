"""One engine without a network: the test sets its clock and delivers its messages."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from quorate.cluster.raft.disk_records import Memory
from quorate.cluster.raft.engine import Engine
from quorate.cluster.raft.interfaces import EngineHooks, EngineSettings, Message, Start, Timing
from quorate.cluster.raft.log import Log
from quorate.cluster.raft.membership import Configuration, unformed
from quorate.cluster.raft.storage import Directory

NAMES = ("node1", "node2", "node3")
TIMING = Timing()
CLOCK_STEP_SECONDS = 1e-5  # pysyncobj waits until the clock has changed between two readings.


class Outbox(EngineHooks):
    """Stores the messages of an engine. The test decides which of them arrive."""

    def __init__(self) -> None:
        self.sent: list[tuple[str, Message]] = []

    def send(self, peer: str, message: Message, *, is_urgent: bool) -> None:  # noqa: ARG002
        self.sent.append((peer, message))

    def is_congested(self, peer: str) -> bool:  # noqa: ARG002 - Required by the interface.
        return False

    def needs_snapshot(self, peer: str) -> None:
        raise AssertionError(f"no log is cut here, so {peer} lacks nothing")

    def configured(self, configuration: Configuration) -> None:
        """Do nothing: the members do not change."""


class Stand:
    """One engine of a formed cluster, connected to the others."""

    def __init__(self, node_id: str, directory: Path) -> None:
        self.now = 0.0
        self.outbox = Outbox()
        addresses = dict.fromkeys(NAMES, "")
        bound = unformed(addresses).bound(dict.fromkeys(NAMES, "disk"), cluster_id="c")
        self.engine = Engine(
            EngineSettings(
                memory=Memory(node_id, "disk"),
                start=Start(configuration=bound.formed()),
                log=Log.recover(Directory(directory)),
                hooks=self.outbox,
                timing=TIMING,
                clock=self._clock,
                random=lambda: 0.5,
            )
        )
        for other in NAMES:
            if other != node_id:
                self.engine.peer_connected(other, "disk")

    def _clock(self) -> float:
        self.now += CLOCK_STEP_SECONDS
        return self.now

    def hears(self, peer: str, kind: str, **content: int) -> None:
        self.engine.receive(peer, {"type": kind, "from_term": 1, "term": 1, **content})

    def hears_its_leader(self) -> None:
        self.hears("node2", "heartbeat", round=0)

    def is_asked(self, peer: str, *, log_index: int = 1) -> None:
        self.hears(peer, "pre_vote", term=2, last_log_index=log_index, last_log_term=0)

    def passes(self, seconds: float) -> None:
        self.now += seconds
        self.engine.tick()

    def says(self, kind: str) -> list[str]:
        """The receivers of all messages of this *kind* since the last call."""
        told = [peer for peer, message in self.outbox.sent if message["type"] == kind]
        self.outbox.sent = [each for each in self.outbox.sent if each[1]["type"] != kind]
        return told


MakeStand = Callable[[str], Stand]
