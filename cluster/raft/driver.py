"""Runs the Raft engine on an asyncio loop, and delays messages until their log changes are on disk.

    tick  →  everything it appended, terms and votes included, becomes one generation of the log
          →  the log thread writes it with one write and one fdatasync; the event loop continues
          →  the messages of the tick are sent, in order, once the generation is durable

This is the Ready loop of etcd-io/raft: write, sync, send. There is one exception: a leader sends
entries while its own disk writes them (Ongaro's dissertation, §10.2.1), because sending an entry
does not claim that it is stored.

pysyncobj counts the leader's own copy of an entry before it is on disk. That is safe only because
messages with a commit index wait for the current write, and an entry is applied only after it is
durable on this node.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Mapping
from concurrent.futures import Executor
from functools import partial
from typing import Any, NamedTuple, Protocol

from quorate.base.crash_points import reach
from quorate.base.errors import BrokenPromise, StorageError, UnsupportedVersion, WireError
from quorate.cluster.raft.disk_exchange import DiskExchange, Frame
from quorate.cluster.raft.disk_records import Memory
from quorate.cluster.raft.disk_speed import DiskSpeed
from quorate.cluster.raft.engine import Engine
from quorate.cluster.raft.interfaces import EARLY_TYPES, EngineSettings, Message, Start, Timing
from quorate.cluster.raft.log import Generation, Log
from quorate.cluster.raft.log_replication import CLIENTS_SECONDS
from quorate.cluster.raft.log_thread import run_on
from quorate.cluster.raft.membership import Configuration
from quorate.cluster.transport import remains
from quorate.cluster.transport.auth import Security
from quorate.cluster.transport.connection import WRITE_BUFFER_BYTES_MAX, PeerConnection
from quorate.cluster.transport.mesh import Mesh
from quorate.cluster.transport.wire import Channel, Handshake, pack_frame

Outbox = list[tuple[PeerConnection, Message]]

_TIMER_RESOLUTION_SECONDS = 0.001  # uvloop's timers can fire this much too early.


class DriverHooks(Protocol):
    """Callbacks from the driver to its owner. They run on the event loop and must not raise."""

    def apply(self, index: int, term: int, command: bytes | None) -> None:
        """Apply one committed entry. *command* is None for an internal entry of the engine."""

    def engine_moved(self) -> None:
        """Called after each tick. The leader, connections or applied index may have changed."""

    def timer_fired(self) -> None:
        """Called at least once in each heartbeat interval, for work that no write must wait for."""

    def needs_snapshot(self, peer: str) -> None:
        """*peer* needs entries that the log no longer has. Called again until *peer* has them."""

    def log_damaged(self) -> None:
        """See `EngineHooks`."""

    def entries_contradicted(self, first_index: int) -> None:
        """See `EngineHooks`."""

    def peer_reached(self) -> None:
        """The first frame has arrived on a new connection, so the peer uses the connection too."""

    def peer_disconnected(self, peer: str) -> None:
        """The connection to *peer* broke; messages in flight are lost."""

    def peer_message(self, peer: str, channel: Channel, content: Any) -> None:
        """Process a message that *peer* sent with `tell`. Raises `WireError` if it is invalid."""

    def successor_met(self, cluster_id: str) -> None:
        """See `Receiver`."""

    def failed(self, error: BaseException) -> None:
        """This node must stop: its disk failed or an invariant was violated."""


class LastContact(NamedTuple):
    """The event-loop time of a peer's last message, and the address of the peer's gateway."""

    heard_at: float
    http: str


class Driver:
    """Runs one member's Raft engine, and manages its log, connections and timers."""

    _has_deferred_apply = False  # Whether the last `turn` left committed entries to the next.
    _requested_at = -math.inf  # When this node last sent a request to another node.
    _postponed: Callable[[], None] | None = None  # See `postpones`.

    def __init__(
        self,
        *,
        handshake: Handshake,
        memory: Memory,
        save_memory: Callable[[bytes], None],
        addresses: Mapping[str, str],
        bind: str,
        start: Start,
        log: Log,
        log_thread: Executor,
        hooks: DriverHooks,
        timing: Timing,
        security: Security,
        random: Callable[[], float],
        nonce: Callable[[], str],
        wall_ms: Callable[[], int],
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._log, self._log_thread = log, log_thread
        self._hooks = hooks
        self._timing = timing
        self._outbox: Outbox = []
        self._outbox_bytes: dict[PeerConnection, int] = {}  # Bytes of log entries in the outbox.
        self._is_writing = False
        self._scheduled: asyncio.Handle | None = None  # The pending call to `turn`, set by `wake`.
        self.is_stopped = False  # True after `stop` or a failure: nothing is sent or applied.
        self._writer: asyncio.Future[None] | None = None  # Completes when the latest write ends.
        self._timer: asyncio.TimerHandle | None = None
        self._batch_timer: asyncio.TimerHandle | None = None
        self._observers: dict[Callable[[], None], None] = {}  # See `after_tick`.
        self._addresses = dict(addresses)
        self._learners: dict[str, str] = {}
        self._is_new = not log.last_index
        self._last_seen: dict[str, LastContact] = {}  # Only for peers that are not connected now.
        self.mesh = Mesh(
            handshake=handshake,
            bind=bind,
            receiver=self,
            security=security,
            nonce=lambda: f"{memory.tokens[-1]}:{nonce()}",
            wall_ms=wall_ms,
            silence_seconds=timing.silence,
        )
        self.engine = self._open_engine(memory, start, random=random)
        self.disk_speed = DiskSpeed(self.engine)
        self.disks = DiskExchange(
            self.engine, self.mesh, save=save_memory, begin=self._begin, fail=self.fail
        )
        self.configured(self.engine.configuration)

    def _open_engine(self, memory: Memory, start: Start, *, random: Callable[[], float]) -> Engine:
        return Engine(
            EngineSettings(
                memory=memory,
                start=start,
                log=self._log,
                hooks=self,
                timing=self._timing,
                clock=self._loop.time,
                random=random,
            )
        )

    async def start(self) -> None:
        """Bind and connect. Ticking starts once the members have sent their disk records.

        Raises:
            OSError: the address cannot be bound.
        """
        await self.mesh.start()
        self.disks.start(is_new=self._is_new)
        self._on_timer()

    async def stop(self) -> None:
        """Stop ticking, finish the current write, and close the connections and the log."""
        self.is_stopped = True
        for timer in (self._timer, self._batch_timer):
            if timer is not None:
                timer.cancel()
        if self._writer is not None:
            await asyncio.wait([self._writer])
        await self.disks.stop()
        await self.mesh.stop()
        self._log.close()

    def wake(self) -> None:
        """Schedule a tick for the next event-loop iteration, unless one is already scheduled."""
        if self._scheduled is None and not self.is_stopped:
            self._scheduled = self._loop.call_soon(self.turn)

    def postpones(self, append: Callable[[], None]) -> bool:
        """If the log is being written, return True, and call *append* when the write has ended.

        No entry could be written or sent before then, so all commands until then can share one.
        """
        if self._is_writing:
            self._postponed = append
        return self._is_writing

    def after_tick(self, observer: Callable[[], None]) -> None:
        """Call *observer* once, after the next tick, even if it is passed several times."""
        self._observers[observer] = None

    @property
    def leader_connection(self) -> PeerConnection | None:
        """The connection to the leader; None if this node leads or the leader is not connected."""
        leader = self.engine.leader
        return None if leader is None else self.mesh.connections.get(leader)

    def seen(self, peer: str) -> LastContact | None:
        """Return *peer*'s last contact time and gateway address; None if it never connected."""
        connection = self.mesh.connections.get(peer)
        return self._last_seen.get(peer) if connection is None else _last_contact(connection)

    @property
    def is_link_slow(self) -> bool:
        """Whether entries or commands that this node waits for are still crossing a slow link."""
        links = (
            self.mesh.connections.values() if self.engine.is_leader else [self.leader_connection]
        )
        since = self._loop.time() - self._timing.silence
        return any(link is not None and link.moved_at > since for link in links)

    def tell(
        self,
        peer: str,
        content: Any,
        *,
        channel: Channel = Channel.REPLICA,
        is_urgent: bool = False,
    ) -> bool:
        """Send *content* to the `peer_message` hook of *peer*; False if it is not connected.

        An urgent message must be small. It may overtake the others.
        """
        connection = self.mesh.connections.get(peer)
        if connection is None:
            return False
        frame = pack_frame(channel, content)
        write = connection.write_urgent if is_urgent else connection.write
        write(frame)
        if channel is Channel.SNAPSHOT:
            connection.copied_bytes += len(frame)
        elif channel is Channel.REPLICA:
            self._requested_at = self._loop.time()
        return True

    # The mesh calls these methods (`Receiver`).

    def peer_connected(self, connection: PeerConnection) -> None:
        assert connection.handshake is not None
        self.disks.peer_connected(connection)  # The disk records must be the first message.
        self.engine.peer_connected(connection.peer, connection.handshake.incarnation)
        self.wake()

    def peer_disconnected(self, connection: PeerConnection) -> None:
        self._last_seen[connection.peer] = _last_contact(connection)
        self.engine.peer_disconnected(connection.peer)
        self._hooks.peer_disconnected(connection.peer)
        if connection.peer == self.engine.leader and self._timer and not self.is_stopped:
            self._timer.cancel()
            self._set_timer()  # Without a leader, the timer fires more often.
        self.wake()

    def successor_met(self, cluster_id: str) -> None:
        if not self.is_stopped:
            self._hooks.successor_met(cluster_id)

    def frame_received(self, connection: PeerConnection, channel: Channel, content: Any) -> None:
        if self.is_stopped:
            return
        if not connection.is_used_by_peer:
            connection.is_used_by_peer = True
            self._hooks.peer_reached()
        if channel is Channel.DISKS:
            self.disks.received(connection, content)
            return
        if self.disks.is_waiting:
            self.disks.hold(connection, channel, content)
            return
        if channel in (Channel.REPLICA, Channel.SNAPSHOT, Channel.TOPICS, Channel.HASHES):
            self._hooks.peer_message(connection.peer, channel, content)
            return
        if channel is not Channel.RAFT or not isinstance(content, list):
            raise WireError(f"unexpected frame on channel {channel.name}")
        try:
            needs_tick = [self.engine.receive(connection.peer, message) for message in content]
        except (KeyError, TypeError, ValueError) as error:
            raise WireError(f"invalid Raft message: {error!r}") from error
        except (BrokenPromise, UnsupportedVersion) as error:
            self.fail(error)
            return
        if self.disk_speed.is_slow:
            self.disk_speed.heard(connection.peer)
        if self._outbox or any(needs_tick):
            self.wake()

    # The engine calls these methods (`EngineHooks`).

    def send(self, peer: str, message: Message, *, is_urgent: bool) -> None:
        connection = self.mesh.connections.get(peer)
        if connection is None:
            return
        if is_urgent:
            connection.write_urgent(pack_frame(Channel.RAFT, [message]))
        else:
            self._outbox.append((connection, message))
            for command, _, _ in message.get("entries", ()):
                size = self._outbox_bytes.get(connection, 0)
                self._outbox_bytes[connection] = size + len(command)

    def is_congested(self, peer: str) -> bool:
        connection = self.mesh.connections.get(peer)
        if connection is None or connection.is_congested:
            return True
        # Limit the peer's messages that wait in the outbox for the disk write. They will be sent as
        # a single frame, and a frame has a maximum size.
        return self._outbox_bytes.get(connection, 0) > WRITE_BUFFER_BYTES_MAX

    def needs_snapshot(self, peer: str) -> None:
        self._hooks.needs_snapshot(peer)

    def log_damaged(self) -> None:
        self._hooks.log_damaged()

    def entries_contradicted(self, first_index: int) -> None:
        self._hooks.entries_contradicted(first_index)

    def configured(self, configuration: Configuration) -> None:
        """Connect to every member. Addresses in this node's settings override those in the log."""
        logged = {member.id: member.raft for member in configuration.members}
        self.mesh.set_peers({**logged, **self._addresses, **self._learners})
        self.mesh.join(configuration.cluster_id)

    def learn(self, peer: str, address: str) -> None:
        """Connect to *peer* and let it catch up, until a configuration makes it a member."""
        self._learners[peer] = address
        self.engine.learn(peer)
        self.configured(self.engine.configuration)

    def unlearn(self, peer: str) -> None:
        """Stop treating *peer* as a learner. It may have become a member."""
        self._learners.pop(peer, None)
        self.engine.forget(peer)
        self.configured(self.engine.configuration)

    # These methods run the engine on the event loop.

    def _begin(self, early: list[Frame]) -> None:
        """Start the engine, then process the frames that were buffered during startup."""
        self.engine.begin()
        for connection, channel, content in early:
            connection.receive(channel, content)
        self.wake()

    def _on_timer(self) -> None:
        if self.is_stopped:
            return  # After a failure this node stays silent, so that the other members notice.
        self._set_timer()
        if self._is_writing:
            self.engine.on_slow_write(self.disk_speed.writing_seconds())
        self.disk_speed.poll()
        for connection in self.mesh.connections.values():
            if connection.is_backed_up:
                self.engine.on_slow_link(connection.peer)
        self._log.evict(self.engine.applied_index)
        self.turn()
        self.guarded(self._hooks.timer_fired)

    def guarded(self, work: Callable[[], None]) -> None:
        """Do *work* as if it were part of a tick: not after a stop, and an error stops the node."""
        try:
            if not (self.is_stopped or self.disks.is_waiting):
                work()
        except Exception as error:  # noqa: BLE001 - after a bug the state cannot be trusted.
            self.fail(error)

    def _set_timer(self) -> None:
        """Tick three times per heartbeat interval, or once while a leader's messages arrive."""
        seconds = self._timing.heartbeat
        seconds_left = self.engine.election_deadline - self._loop.time()
        if self.leader_connection is None or seconds_left < 3 * seconds:
            seconds /= 3
        self._timer = self._loop.call_later(seconds, self._on_timer)

    def turn(self) -> None:
        """Tick now, and cancel any tick that `wake` scheduled. Must not be called from a hook."""
        if self._scheduled is not None:
            self._scheduled.cancel()
            self._scheduled = None
        if self.is_stopped or self.disks.is_waiting:
            return
        try:
            reach("driver.before_tick")
            self.engine.tick()
            reach("driver.after_tick")
            # A follower may apply entries after a write that begins in this turn, instead of now
            # (see `_has_no_clients`), but never twice in a row.
            may_defer = not (self._is_writing or self._has_deferred_apply or self.engine.is_leader)
            # Flush first, so that the disk and the peers work while this node applies entries.
            self._flush()
            self._has_deferred_apply = may_defer and self._is_writing and self._has_no_clients()
            if not self._has_deferred_apply and self.engine.apply_committed(self._hooks.apply):
                self.wake()
            self._hooks.engine_moved()
            if self._observers:
                observers, self._observers = self._observers, {}
                for observer in observers:
                    observer()
            self._plan_batch()
        except Exception as error:  # noqa: BLE001 - after a bug the state cannot be trusted.
            self.fail(error)

    def _has_no_clients(self) -> bool:
        """Whether no client waits on this follower, so that it may apply entries one turn later.

        Applying holds the GIL, which would delay the log thread's write and thus the leader's
        commit. After the write, the follower applies the entries while the leader replies.
        """
        clients_until = self._requested_at + CLIENTS_SECONDS
        return not self.engine.is_watched and self._loop.time() > clients_until

    def _plan_batch(self) -> None:
        """Set the timer for the leader's next delayed batch, or cancel it if there is none."""
        due_at = self.engine.next_batch_at
        if self._batch_timer is None and due_at < math.inf:
            at = due_at + _TIMER_RESOLUTION_SECONDS
            self._batch_timer = self._loop.call_at(at, self._on_batch_timer)
        elif self._batch_timer is not None and due_at == math.inf:
            self._batch_timer.cancel()  # Cancelling is much cheaper than a needless wake-up.
            self._batch_timer = None

    def _on_batch_timer(self) -> None:
        self._batch_timer = None
        if self.engine.next_batch_at <= self._loop.time():
            self.turn()
        else:
            self._plan_batch()

    def _flush(self) -> None:
        """Write all log changes as one batch, and send the queued messages once it is durable."""
        if self._is_writing:
            return  # `_on_written` flushes again when the current write finishes.
        outbox, self._outbox = self._outbox, []
        self._outbox_bytes.clear()
        if not self._log.is_dirty:
            reach("driver.before_delivery")
            if outbox:
                self._send_now(outbox)
            return
        reach("driver.before_generation")
        self._is_writing = True
        self.disk_speed.write_began()
        generation = self._log.seal()
        if generation.is_plain and self.engine.may_send_early:
            early = [(to, message) for to, message in outbox if message["type"] in EARLY_TYPES]
            self._send_now(early)
            outbox = [(to, message) for to, message in outbox if message["type"] not in EARLY_TYPES]
            reach("driver.after_delivery_ahead")
        write = partial(self._log.write, generation)
        run_on(self._log_thread, write, partial(self._on_written, generation, outbox))
        self._writer = self._loop.create_future()

    def _on_written(
        self, generation: Generation, outbox: Outbox, error: BaseException | None
    ) -> None:
        """Once *generation* is written, send the messages and apply the entries that awaited it."""
        assert self._writer is not None
        self._writer.set_result(None)
        if error is not None:
            is_disk = isinstance(error, OSError)
            self.fail(StorageError(f"cannot write the log: {error}") if is_disk else error)
            return
        reach("driver.after_durable")
        self._log.mark_durable(generation)
        self._is_writing = False
        try:
            self._send_now(outbox)
        except WireError as unsent:
            # A peer may wait forever for the message that was not sent, so this node must stop.
            self.fail(unsent)
            return
        reach("driver.after_durable_delivery")
        self.disk_speed.write_ended()
        if self._postponed is not None:
            append, self._postponed = self._postponed, None
            append()
        if self._outbox or self._log.is_dirty or self.engine.has_work:
            self.turn()

    def _send_now(self, outbox: Outbox) -> None:
        if self.disk_speed.is_slow:
            self.disk_speed.sent((connection.peer, message) for connection, message in outbox)
        _deliver(outbox)

    def fail(self, error: BaseException) -> None:
        """Stop this node, because continuing after *error* would be unsafe."""
        self.is_stopped = True
        self._hooks.failed(error)


def _last_contact(connection: PeerConnection) -> LastContact:
    assert connection.handshake is not None, "a connected peer must have sent its greeting"
    return LastContact(connection.heard_at, connection.handshake.http)


def _deliver(outbox: Outbox) -> None:
    """Send the messages of each connection as one frame, in order.

    Large entries get a frame of their own. If they must be resent, they then have the same offset
    in the new frame, so that the peer can reuse the bytes that it has (`transport/remains.py`).
    """
    by_connection: dict[PeerConnection, list[Message]] = {}
    for connection, message in outbox:
        by_connection.setdefault(connection, []).append(message)
    for connection, messages in by_connection.items():
        if len(messages) == 1 or _entry_bytes(messages) < remains.BYTES_MIN:
            connection.write(pack_frame(Channel.RAFT, messages))
            continue
        for message in messages:
            connection.write(pack_frame(Channel.RAFT, [message]))


def _entry_bytes(messages: list[Message]) -> int:
    size = 0
    for message in messages:
        for command, _, _ in message.get("entries", ()):
            size += len(command)
    return size
