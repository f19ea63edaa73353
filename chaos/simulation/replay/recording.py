"""Records the steps of a simulated run: faults, Raft messages, and what they change in each node.

It must not change the run, so it reads no node's clock and draws no random number.
"""

from __future__ import annotations

from collections import defaultdict
from contextlib import ExitStack
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any

from quorate.chaos.simulation.bugs.patching import wrap
from quorate.chaos.simulation.hosts.cluster import Cluster
from quorate.chaos.simulation.hosts.streams import End
from quorate.chaos.simulation.replay.views import DOWN, View, changes, message_in_words, view_of
from quorate.chaos.simulation.runner import Report, Simulation
from quorate.cluster.raft import driver
from quorate.cluster.raft.engine import Engine
from quorate.cluster.raft.interfaces import Message
from quorate.cluster.transport.connection import PeerConnection
from quorate.cluster.transport.wire import Channel


class Detail(IntEnum):
    """How much detail a reader must ask for to see a step."""

    MAIN = 0
    LOGS = 1
    MESSAGES = 2


@dataclass(slots=True)
class Sent:
    """The Raft messages of one frame. They are under way from step `since` to before `until`."""

    source: str
    target: str
    term: int
    text: str
    is_election: bool
    at: float
    since: int
    until: int | None = None


@dataclass(slots=True)
class Step:
    """One event, with all that it has changed."""

    at: float
    detail: Detail = Detail.MESSAGES
    message: int | None = None  # What has arrived, as a position in `Recording.messages`.
    lines: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    touched: list[range] = field(default_factory=list)  # Appended, deleted or committed entries.
    views: dict[str, View] = field(default_factory=dict)  # Only those that have changed.
    cuts: list[tuple[str, str]] = field(default_factory=list)


class Recording:
    """Runs a simulation, and keeps its steps."""

    def __init__(self, simulation: Simulation) -> None:
        self.steps: list[Step] = []
        self.messages: list[Sent] = []
        self.views: dict[str, View] = {}  # The latest state of each node.
        self._simulation = simulation
        self._open: Step | None = None  # The step in progress.
        self._packed: tuple[bytes, list[Message]] | None = None  # The latest unsent Raft frame.
        self._under_way: defaultdict[End, list[int]] = defaultdict(list)  # By the receiving end.
        self._is_over = False
        self._previous_log = simulation.judge.log
        simulation.judge.log = self._log

    def run(self) -> Report:
        """Run the simulation. The last step is its first violation, or else its end."""
        with ExitStack() as stack:
            wrap(stack, driver, "pack_frame", self._pack)
            wrap(stack, PeerConnection, "write", self._write)
            wrap(stack, PeerConnection, "write_urgent", self._write)
            wrap(stack, driver.Driver, "frame_received", self._receive)
            for owner, name in ((Engine, "tick"), (Cluster, "inject"), (Cluster, "heal")):
                wrap(stack, owner, name, self._as_step)
            report = self._simulation.run_quietly()
        self._as_step(self._add_line, "the run ends")
        return report

    def note(self, text: str) -> Step | None:
        """Explain the step in progress, if there is one, and return it."""
        if self._open is not None:
            self._open.notes.append(text)
        return self._open

    def _log(self, sentence: str) -> None:
        self._previous_log(sentence)
        self._as_step(self._add_line, sentence)

    def _add_line(self, sentence: str) -> None:
        if self._open is not None:
            self._open.lines.append(sentence)
            self._open.detail = Detail.MAIN

    def _as_step(self, call: Any, *args: Any, message: int | None = None) -> None:
        """Record all that happens during *call* as one step, or as part of the one in progress."""
        if self._open is not None or self._is_over:
            call(*args)
            return
        self._open = step = Step(self._simulation.world.now, message=message)
        try:
            call(*args)
        finally:
            self._open = None
            self._close(step)

    def _close(self, step: Step) -> None:
        """Add the nodes' changes to *step*, set its detail, and keep it unless it is empty."""
        cluster = self._simulation.cluster
        views = {node.name: view_of(node, self._last_view(node.name)) for node in cluster.nodes}
        views |= {name: self._last_view(name)._replace(role=DOWN) for name in cluster.retired}
        step.views = {name: new for name, new in views.items() if new != self.views.get(name)}
        for name, view in step.views.items():
            for change in changes(self._last_view(name), view):
                step.lines.append(f"{name} {change.text}")
                step.touched.append(change.indexes)
                step.detail = min(step.detail, Detail.MAIN if change.is_major else Detail.LOGS)
        if not (step.lines or step.notes) and step.message is None:
            return
        if step.notes and step.message is None:
            step.detail = min(step.detail, Detail.LOGS)
        if step.message is not None and self.messages[step.message].is_election:
            step.detail = Detail.MAIN
        self.views |= step.views
        step.cuts = sorted(pair for pair in cluster.network.cuts if views.keys() >= set(pair))
        self._drop_lost_messages()
        self.steps.append(step)
        self._is_over = bool(cluster.judge.violations)

    def _last_view(self, name: str) -> View:
        return self.views.get(name, View())

    # Messages.

    def _pack(self, original: Any, channel: Channel, content: Any) -> bytes:
        frame: bytes = original(channel, content)
        if channel is Channel.RAFT:
            self._packed = frame, content
        return frame

    def _write(self, original: Any, connection: PeerConnection, frame: bytes) -> None:
        """Record a Raft frame as sent. Its messages are known from the `_pack` call before."""
        end = connection._transport
        if self._packed is not None and self._packed[0] is frame and isinstance(end, End):
            (_, content), self._packed = self._packed, None
            stream, now = end.outgoing, self._simulation.world.now
            is_election = any("vote" in message["type"] for message in content)
            self._under_way[stream.receiver].append(len(self.messages))
            term, text = _summarize(content)
            self.messages.append(
                Sent(stream.source, stream.target, term, text, is_election, now, len(self.steps))
            )
        original(connection, frame)

    def _receive(
        self,
        original: Any,
        receiver: driver.Driver,
        connection: PeerConnection,
        channel: Channel,
        content: Any,
    ) -> None:
        number, end = None, connection._transport
        # A node that is starting keeps the frame, and passes it to this method again later.
        if channel is Channel.RAFT and not receiver.disks.is_waiting and isinstance(end, End):
            number = self._arrived(self._under_way[end], _summarize(content))
        self._as_step(original, receiver, connection, channel, content, message=number)

    def _arrived(self, under_way: list[int], summary: tuple[int, str]) -> int | None:
        """Mark a frame as arrived, and return its number. An urgent one may overtake others."""
        for number in under_way:
            sent = self.messages[number]
            if (sent.term, sent.text) == summary:
                sent.until = len(self.steps)
                under_way.remove(number)
                return number
        return None

    def _drop_lost_messages(self) -> None:
        for end in [end for end in self._under_way if end.is_closing() or end.process.is_dead]:
            for number in self._under_way.pop(end):
                self.messages[number].until = len(self.steps)


def _summarize(content: list[Message]) -> tuple[int, str]:
    """The sender's term, and the messages of a frame in words."""
    return content[-1]["from_term"], " ".join(dict.fromkeys(map(message_in_words, content)))
