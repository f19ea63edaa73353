"""Connections to the other nodes. Between two nodes, the one with the lower id usually dials.

A node that was down does not know members that were added meanwhile, so it cannot dial them, even
if its id is lower. Therefore the node with the higher id dials too, after PATIENCE_SECONDS without
a connection. A node accepts an unknown peer of the same cluster, because the peer may be the
leader.

A connection that is silent for `silence_seconds` is closed and dialled again. Otherwise it could
stay stalled long after a partition has ended, because TCP doubles its retransmission timeout after
each attempt (RFC 6298).
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import Callable, Mapping

from quorate.base.crash_points import reach
from quorate.base.errors import WireError
from quorate.base.lineage import VALID_ID, replaces
from quorate.base.values.rule_versions import OLDEST_SERVED_RELEASE, OLDEST_SERVED_VERSION
from quorate.cluster.raft.peer_clock import Measured
from quorate.cluster.transport.accepting import finish_accepting
from quorate.cluster.transport.auth import Security, reason_of
from quorate.cluster.transport.connection import PeerConnection, Receiver
from quorate.cluster.transport.lookups import Lookups
from quorate.cluster.transport.wire import Channel, Handshake, pack_frame

logger = logging.getLogger(__name__)

_OLD_NODE_LISTED_MS = 86_400_000  # How long `old_nodes` lists a node after its last connection.
PING_SECONDS = 0.5
DIAL_TIMEOUT_SECONDS = 1.0
REDIAL_SECONDS = 0.1
# How long the node with the higher id waits for the node with the lower id to dial.
PATIENCE_SECONDS = 1.0
# How long a new peer has to identify itself. The TLS handshake does not count towards this time.
HANDSHAKE_SECONDS = 5.0
# If a second process connects with a peer's id, the first process must answer a liveness probe
# within this time.
PROBE_TIMEOUT_SECONDS = 0.5
PROBE_PAUSE_SECONDS = 5.0  # After a liveness probe, the process is not probed again for this long.
WARNING_SECONDS = 30.0  # The same warning is logged at most once in this time.
UNAUTHENTICATED_MAX = 256  # Above this many unauthenticated connections, the oldest is closed.


def split_address(address: str) -> tuple[str, int]:
    """Split `host:port`. An IPv6 address is in brackets."""
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)


class Mesh:
    """This node's connections to all other members."""

    def __init__(
        self,
        *,
        handshake: Handshake,
        bind: str,
        receiver: Receiver,
        security: Security,
        nonce: Callable[[], str],
        wall_ms: Callable[[], int],
        silence_seconds: float,
    ) -> None:
        self._silence_seconds = silence_seconds
        self._handshake = handshake
        self.security = security
        self._nonce = nonce
        self._wall_ms = wall_ms  # This host's wall clock, which every ping contains.
        self.measured: Callable[[], Measured | None] = lambda: None  # Pings contain this too.
        self.uptime_ms: Callable[[], int] = lambda: 0  # Gives the age of a peer's measurement.
        self.receiver = receiver
        self.cluster_id = ""  # Empty until the cluster has formed.
        self.connections: dict[str, PeerConnection] = {}
        # The foreign cluster id that each absent member last claimed. Unverified: only for display.
        self.other_clusters: dict[str, str] = {}
        self._old_nodes: dict[str, float] = {}  # By `_name_of`: when each was last met.
        self._peers: dict[str, str] = {}  # The address of each other member, by id.
        self._remains: dict[str, bytes] = {}  # Incomplete frames by peer: see `remains.py`.
        self._bind = bind
        self._diallers: dict[str, asyncio.Task[None]] = {}
        self._pinger: asyncio.Task[None] | None = None
        self._unauthenticated: dict[PeerConnection, None] = {}  # The oldest first.
        self._server: asyncio.Server | None = None
        self._is_stopped = False
        self._lookups = Lookups()
        self._warned: dict[str, float] = {}  # When each recent warning was logged.

    async def start(self) -> None:
        """Bind, then connect to every peer and keep the connections open.

        Raises:
            OSError: the address cannot be bound.
        """
        loop = asyncio.get_running_loop()
        host, port = split_address(self._bind)
        if problem := self.security.certificate_error():
            logger.error("other nodes will not trust the certificate in --tls-cert: %s", problem)
        self.security.report_refusals(
            lambda reason: self.warn(f"a peer's certificate is not trusted by --tls-ca: {reason}")
        )
        self._server = await loop.create_server(
            lambda: PeerConnection(self, expects=None),
            host,
            port,
            ssl=self.security.server_tls,
            ssl_handshake_timeout=HANDSHAKE_SECONDS if self.security.server_tls else None,
        )
        self._pinger = loop.create_task(self._keep_alive())
        self.set_peers(self._peers)

    async def stop(self) -> None:
        """Close all connections and the listener."""
        tasks = list(self._diallers.values())
        if self._pinger is not None:
            tasks.append(self._pinger)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await finish_accepting()
        self._lookups.stop()
        if self._server is not None:
            self._server.close()
        self._is_stopped = True
        for connection in [*self.connections.values(), *self._unauthenticated]:
            connection.close()

    def set_peers(self, peers: Mapping[str, str]) -> None:
        """Keep connections to exactly these node ids, at these addresses."""
        me = self._handshake.node_id
        changed = {peer for peer in self._peers if peers.get(peer) != self._peers[peer]}
        self._peers = {peer: address for peer, address in peers.items() if peer != me}
        for peer in sorted(changed):
            self._remains.pop(peer, None)
            if peer in self._diallers:
                self._diallers.pop(peer).cancel()
            if peer not in self._peers and peer in self.connections:
                self.connections[peer].abort()
        if self._pinger is None:
            return  # Not started yet.
        for peer in sorted(self._peers):
            if peer not in self._diallers:
                task = asyncio.get_running_loop().create_task(self._keep_dialling(peer))
                self._diallers[peer] = task

    def join(self, cluster_id: str) -> None:
        """Set the cluster's id, and close any earlier connections to other clusters."""
        self.cluster_id = cluster_id
        for connection in list(self.connections.values()):
            assert connection.handshake is not None
            if cluster_id and connection.handshake.cluster_id not in ("", cluster_id):
                connection.abort()

    def new_handshake(self) -> Handshake:
        """The handshake that this node sends on a new connection."""
        return self._handshake._replace(cluster_id=self.cluster_id, nonce=self._nonce())

    def warn(self, text: str) -> None:
        """Log why a connection has failed. Nodes dial ten times a second, so repeat it rarely."""
        now = asyncio.get_running_loop().time()
        # Anybody can cause new texts, so their number is limited too.
        recent = list(self._warned.items())[-UNAUTHENTICATED_MAX:]
        self._warned = {warning: at for warning, at in recent if now - at < WARNING_SECONDS}
        if text not in self._warned:
            self._warned[text] = now
            logger.warning("%s", text)

    def check_peer(self, handshake: Handshake) -> None:
        """Accept known peers, and unknown nodes that belong to the same cluster.

        Raises:
            WireError: the node belongs to another cluster, is unknown and does not name this
                cluster, or runs a release that is too old.
        """
        peer, theirs, ours = handshake.node_id, handshake.cluster_id, self.cluster_id
        if theirs and ours and theirs != ours:
            self._note_other_cluster(peer, theirs)
            raise WireError(f"{peer} belongs to cluster {theirs}, not {ours}")
        is_ours = bool(ours) and theirs == ours and peer != self._handshake.node_id
        if peer not in self._peers and not is_ours:
            raise WireError(f"{peer!r} is not a member of this cluster")
        if handshake.machine_version < OLDEST_SERVED_VERSION:
            raise WireError(
                f"{peer} runs a release of Quorate before {OLDEST_SERVED_RELEASE}, which cannot be "
                "in one cluster with this node. Stop all nodes, install this version on each, and "
                "start them again: see docs/operating/upgrading.md"
            )

    def is_relative(self, handshake: Handshake) -> bool:
        """Whether the sender's cluster replaces this node's, or is replaced by it."""
        theirs, ours = handshake.cluster_id, self.cluster_id
        return theirs != ours and (replaces(theirs, ours) or replaces(ours, theirs))

    def relative_met(self, handshake: Handshake) -> None:
        """Note an authenticated node of a replaced cluster, or report one of a successor."""
        peer, theirs = handshake.node_id, handshake.cluster_id
        self._note_other_cluster(peer, theirs)
        if replaces(theirs, self.cluster_id):
            self.warn(f"{peer} belongs to cluster {theirs}, which was restored to replace this one")
            self.receiver.successor_met(theirs)
            return
        self.warn(f"{peer} at {handshake.http} has the data of the replaced cluster {theirs}")
        self._old_nodes = dict(list(self._old_nodes.items())[-UNAUTHENTICATED_MAX:])  # Bounds it.
        self._old_nodes[_name_of(handshake)] = self._wall_ms()

    def old_nodes(self) -> tuple[str, ...]:
        """The nodes of replaced clusters that were met lately, and have not joined since."""
        met = sorted(self._old_nodes.items())
        return tuple([name for name, at in met if self._wall_ms() - at < _OLD_NODE_LISTED_MS])

    def _note_other_cluster(self, peer: str, cluster_id: str) -> None:
        if peer in self._peers and peer not in self.connections and VALID_ID.fullmatch(cluster_id):
            self.other_clusters[peer] = cluster_id

    def is_needed(self, connection: PeerConnection) -> bool:
        """Whether to use *connection*, given that there may already be one to the same peer.

        Of two connections to the same process, keep the one that the node with the lower id opened.
        A second process with the same id is rejected while the first one is alive. If the result is
        False, this has closed *connection*, or has told the peer to close it.
        """
        assert connection.handshake is not None
        peer = connection.handshake.node_id
        older = self.connections.get(peer)
        if older is None:
            return True
        assert older.handshake is not None
        if older.handshake.process != connection.handshake.process:
            self._resolve_conflict(older, connection)
            return False
        should_dial = self._handshake.node_id < peer
        if connection.is_dialled != should_dial:
            # This is usual when two nodes start together, because both may dial.
            logger.debug("closing a second connection to %s", peer)
            connection.abort()
            return False
        return True

    def _resolve_conflict(self, older: PeerConnection, connection: PeerConnection) -> None:
        """Reject *connection*, which comes from a second process with the same node id as *older*.

        This node pings the older process. If there is no reply, the peer has probably restarted or
        moved, so this node closes *older* and accepts the new process on its next connection. If
        the older process answers, the new process is told to stop, because it may be running on a
        copy of the data directory.
        """
        assert older.handshake is not None
        assert connection.handshake is not None
        peer = connection.handshake.node_id
        process = connection.handshake.process
        if not older.was_probed(claimant=process, within_seconds=PROBE_PAUSE_SECONDS):
            logger.info("a second process connects as %s; checking if the first one is alive", peer)
            older.probe(claimant=process, wall_ms=self._wall_ms())
            asyncio.get_running_loop().call_later(PROBE_TIMEOUT_SECONDS, older.abort_unless_replied)
        if not older.has_replied:
            connection.abort()
            return
        reason = (
            f"{peer} is already running, with its gateway at {older.handshake.http}. A second "
            f"process with this id, with its gateway at {connection.handshake.http}, is refused. "
            "If the second process runs on a copy of the data directory, stop it, or give it its "
            "own id and an empty data directory. If it is meant to replace the first process, stop "
            "the first process before you start the second"
        )
        logger.error("%s", reason)
        connection.write(pack_frame(Channel.DISKS, ["refused", reason]))

    def authenticated(self, connection: PeerConnection) -> None:
        """Use *connection* for its peer, and close an older connection to this peer."""
        self._unauthenticated.pop(connection, None)
        self.other_clusters.pop(connection.peer, None)
        if connection.handshake is not None:
            self._old_nodes.pop(_name_of(connection.handshake), None)
        self._warned.clear()  # After a success, a repeated failure is logged again.
        older = self.connections.get(connection.peer)
        if older is not None:
            older.abort()
            self._lost(older)
        reach("transport.before_link_up")
        self.connections[connection.peer] = connection
        connection.ping(wall_ms=self._wall_ms())
        connection.offer_remains(self._remains.pop(connection.peer, b""))
        self.receiver.peer_connected(connection)

    def opened(self, connection: PeerConnection) -> None:
        """Keep track of a new connection, and close the oldest if there are too many."""
        if self._is_stopped:  # It was accepted before the stop, or has just completed TLS.
            connection.abort()
            return
        self._unauthenticated[connection] = None
        if len(self._unauthenticated) > UNAUTHENTICATED_MAX:
            accepted = (other for other in self._unauthenticated if not other.is_dialled)
            oldest = next(accepted, connection)
            self._unauthenticated.pop(oldest)
            oldest.abort()

    def pinged(self, connection: PeerConnection) -> None:
        """Answer at once, so that the peer can measure the round trip."""
        connection.ping(wall_ms=self._wall_ms())

    def ask_clocks(self) -> None:
        """Ask every peer for its wall clock."""
        for connection in self.connections.values():
            connection.ping(wall_ms=self._wall_ms(), is_question=True)

    def closed(self, connection: PeerConnection) -> None:
        """Remove *connection*."""
        self._unauthenticated.pop(connection, None)
        self._lost(connection)

    def _lost(self, connection: PeerConnection) -> None:
        if self.connections.get(connection.peer) is connection:
            reach("transport.before_link_down")
            del self.connections[connection.peer]
            if connection.peer in self._peers:
                self._remains[connection.peer] = connection.take_remains()
            self.receiver.peer_disconnected(connection)

    async def _keep_dialling(self, peer: str) -> None:
        is_lower = self._handshake.node_id < peer
        pause = REDIAL_SECONDS if is_lower else PATIENCE_SECONDS
        # Usually the node with the lower id dials. But a restart may change a node's address,
        # so the node with the higher id also dials soon after it has started.
        await asyncio.sleep(0 if is_lower else pause / 2)
        while True:
            while peer in self.connections:
                await self.connections[peer].wait_closed()
                await asyncio.sleep(pause)
            try:
                connection = await self._dial(peer)
                await connection.wait_closed()
            except ssl.SSLCertVerificationError as error:
                reason = reason_of(error)
                self.warn(f"the certificate of {peer} is not trusted by --tls-ca: {reason}")
                await asyncio.sleep(PATIENCE_SECONDS)
            except (OSError, TimeoutError, ValueError) as error:  # ValueError: invalid host name.
                logger.debug("cannot reach %s at %s: %s", peer, self._peers[peer], error)
            await asyncio.sleep(pause)

    async def _dial(self, peer: str) -> PeerConnection:
        connection = PeerConnection(self, expects=peer)
        host, port = split_address(self._peers[peer])
        try:
            async with asyncio.timeout(DIAL_TIMEOUT_SECONDS):
                await self._connect(connection, peer, await self._lookups.find(host), port)
        except BaseException:
            # The timeout can expire just after the connection was established and put to use.
            # uvloop then closes the socket, but does not call `connection_lost`.
            connection.connection_lost(None)
            raise
        return connection

    async def _connect(
        self, connection: PeerConnection, peer: str, hosts: list[str], port: int
    ) -> None:
        """Connect to the first of these IP addresses that accepts."""
        tls = self.security.client_tls
        for host in hosts:
            try:
                await asyncio.get_running_loop().create_connection(
                    lambda: connection, host, port, ssl=tls, server_hostname=peer if tls else None
                )
            except OSError:
                if host == hosts[-1]:
                    raise
            else:
                return

    async def _keep_alive(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(PING_SECONDS)
            now = loop.time()
            for connection in list(self._unauthenticated):
                if now - connection.opened_at > HANDSHAKE_SECONDS:
                    logger.info("closing a connection: no greeting within the time limit")
                    connection.abort()
            for connection in [*self.connections.values(), *self._unauthenticated]:
                if now - connection.heard_at > self._silence_seconds:
                    name = connection.peer or "an unknown peer"
                    logger.info("closing the silent connection to %s", name)
                    connection.abort()
                elif connection.peer:
                    reach("transport.before_ping")
                    connection.ping(wall_ms=self._wall_ms())


def _name_of(handshake: Handshake) -> str:
    return f"{handshake.node_id} at {handshake.http}"
