"""The settings of one node's replica. They do not change while the node runs."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.raft.log import SEGMENT_BYTES
from quorate.cluster.state_machine.archive.records import DEFAULT_SETTINGS, ArchiveSettings
from quorate.cluster.state_machine.idempotency.records import REMEMBERED_MS
from quorate.cluster.transport.auth import TlsFiles

LOG_BYTES = 64 * 1024 * 1024
BACKLOG_COMMANDS = 20_000
BACKLOG_BYTES = 64 * 1024 * 1024
# A restarting node replays this many entries within seconds. ZooKeeper's default is 100,000.
SNAPSHOT_ENTRIES = 50_000
TAIL_BYTES = 16 * 1024 * 1024
TAIL_ENTRIES = 10_000
UPGRADE_SECONDS = 3_600.0
SCRUB_SECONDS = 600.0
PACK_BYTES = 16 * 1024 * 1024
BODY_CACHE_BYTES = 32 * 1024 * 1024
# Even in a busy cluster, this many events cover several seconds. So if a node fails, its readers
# have enough time to reconnect to another node.
KEPT_EVENTS = 100_000
ERASE_SECONDS = 3_600.0
COMPARE_SECONDS = 3_600.0
ELECTION_SECONDS = 0.5  # Election timeouts are random, from this time to twice as long.


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaSettings:
    """The addresses, the data directory and the limits of one node."""

    node_id: str
    members: Mapping[str, str]  # Node id -> "host:port" of its Raft address, including this node.
    data: Path
    http: str  # The address of this node's gateway, which is sent to the other nodes.
    raft_bind: str | None = None  # The address to bind, if it differs from the one in `members`.
    secret: bytes | None = None  # The cluster's shared secret, for authentication between members.
    second_secret: bytes | None = None  # Accepted from members too, while the secret is replaced.
    tls: TlsFiles | None = None  # The certificates with which members prove who they are.
    lease_seconds: float = 15.0
    election_seconds: float = ELECTION_SECONDS  # The other Raft timeouts scale with this value.
    leader_priority: int = 0  # The leadership passes to a steady member with a higher one.
    # The newest state machine version that this node supports.
    newest_version: int = NEWEST_VERSION
    # How long all members must support a newer state machine version before the cluster uses it.
    upgrade_after_seconds: float = UPGRADE_SECONDS
    # The memory quota for tasks, which takes effect when this node becomes the leader. None keeps
    # the current quota.
    memory_bytes_max: int | None = None
    # How much disk space this node may use. The smallest quota of all members applies.
    disk_bytes_max: int | None = None
    # Whether the node has derived these two from its host. Only a size that an operator has given
    # may lower the cluster's quota, because that removes tasks on all nodes.
    is_memory_measured: bool = False
    is_disk_measured: bool = False
    is_single: bool = False  # No members were configured, so there must be no other node.
    # How long idempotency keys are remembered. The leader's value applies.
    idempotency_seconds: float = REMEMBERED_MS / 1000
    # The size of one log file. The log is deleted in whole files.
    segment_bytes: int = SEGMENT_BYTES
    # A snapshot is taken when the log since the last snapshot exceeds either limit.
    snapshot_bytes: int = LOG_BYTES
    snapshot_entries: int = SNAPSHOT_ENTRIES
    # How much of the log that a snapshot covers is kept anyway. A follower that lacks only these
    # entries gets them from the log, and needs no snapshot.
    tail_bytes: int = TAIL_BYTES
    tail_entries: int = TAIL_ENTRIES
    scrub_seconds: float = SCRUB_SECONDS  # How often the node checks its files for damage.
    # How often the nodes compare their whole states. They do so only when it is due on both.
    compare_seconds: float = COMPARE_SECONDS
    pack_bytes: int = PACK_BYTES  # New bodies are written to a file once they have this size.
    body_cache_bytes: int = BODY_CACHE_BYTES  # How much memory holds recently used bodies.
    kept_events: int = KEPT_EVENTS  # How many of the newest events stay in memory.
    erase_seconds: float = ERASE_SECONDS  # Deleted data leaves all files within this time.
    archive: ArchiveSettings = DEFAULT_SETTINGS  # The leader's settings apply.
    # Limits for commands that are not applied yet: see `replication/admission.py`.
    backlog_commands: int = BACKLOG_COMMANDS
    backlog_bytes: int = BACKLOG_BYTES
