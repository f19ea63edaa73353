"""The types of responses about the cluster, its nodes, its log and its maintenance mode."""

from collections.abc import Mapping, Sequence
from typing import Annotated, Literal, NotRequired, TypedDict

from quorate.protocol.types.values import ClusterTime, Count, Seconds, Time

NodeRole = Literal["leader", "follower", "candidate"]
TokenRole = Literal["monitor", "read", "submit", "work", "store", "topics", "operate", "admin"]
TroubleKind = Literal["halted", "diverged", "disputed"]


class Protection(TypedDict):
    tokens: Annotated[bool, "Whether requests need a token."]
    https: bool
    client_certificates: Annotated[bool, "Whether HTTPS clients need a certificate."]
    secret: Annotated[bool, "Whether the nodes share a secret."]
    second_secret: Annotated[bool, "Whether the node accepts a second secret."]
    raft_tls: Annotated[bool, "Whether the traffic between the nodes is encrypted."]


class Trouble(TypedDict):
    kind: TroubleKind
    index: Annotated[Count, "The log entry that raised, or at which the nodes differ."]
    message: str
    commands: Annotated[list[str], "The names of the commands in the entry that raised."]
    traceback: Annotated[str | None, "The frames, and the type of the exception."]
    error: Annotated[str | None, "The exception. Null for a token with some queues only."]
    suspects: Annotated[list[str], "The task, schedule or command that was being worked on."]


class Health(TypedDict):
    status: Literal["healthy", "unhealthy"]
    gateway: str
    workers: Count
    pending_tasks: Count
    completed_tasks: Count
    timestamp: Time
    leader: str | None
    term: Count


class Member(TypedDict):
    id: str
    raft: str
    http: str | None
    role: NodeRole | None
    match_index: Count | None
    last_contact: Seconds | None
    reachable: bool
    round_trip: Annotated[Seconds | None, "From this node, as the last pings have measured it."]
    priority: Annotated[Count | None, "Its `--leader-priority`. Null while it is not connected."]
    waits_for: list[str]
    new_disk: Annotated[bool, "Whether it has lost its disk, and does not vote yet."]
    other_cluster: Annotated[str | None, "If it last came with another cluster's data: that id."]
    disk_bytes_max: Count | None


class JoiningMember(TypedDict):
    id: str
    copied_bytes: Count
    match_index: Count


class SharedOptions(TypedDict):
    cluster_name: Annotated[str | None, "This node's `--cluster-name`."]
    monitor_meta: Annotated[list[str], "This node's `--monitor-meta`."]
    monitor_steps: Annotated[list[str], "This node's `--monitor-steps`."]
    audit_reads_by: Annotated[list[str], "This node's `--audit-reads-by`."]


class UsedSpace(TypedDict):
    state_bytes: Count
    state_bytes_max: Count | None
    unfinished_bytes: Count
    unfinished_bytes_max: Count | None
    stored_bytes: Count
    stored_bytes_max: Count | None
    unfinished_stored_bytes: Count
    unfinished_stored_bytes_max: Count | None
    disk_bytes: Count
    disk_bytes_max: Count | None


class Cluster(SharedOptions, UsedSpace):
    cluster_id: Annotated[str | None, "Null until this node has joined a cluster."]
    node_id: str
    role: NodeRole
    term: Count
    leader: str | None
    commit_index: Count
    applied_index: Count
    members: list[Member]
    joining: Annotated[JoiningMember | None, "On the leader: the new node that is catching up."]
    received_bytes: Annotated[Count | None, "While this node gets a snapshot: what has arrived."]
    quorum: bool
    forming: Annotated[bool, "Whether the cluster is new or restored, and still needs all members."]
    old_nodes: Annotated[list[str], "The nodes of replaced clusters met in the last 24 hours."]
    majority_lost: Annotated[bool, "Whether too many members have a `new_disk` to elect a leader."]
    state_hash: str
    cluster_time: ClusterTime
    version: str
    rules: Count
    upgrade_pending: bool
    maintenance: Annotated[bool, "Whether the cluster is in maintenance mode."]
    refused_types: Count
    clock_error: float
    disk_free_bytes: Annotated[Count | None, "What the file system of the data can still take."]
    backup_age_seconds: Seconds | None
    backup_interval_seconds: Seconds | None
    certificates: Annotated[dict[str, str], "When each expires, by the option that names its file."]
    protection: Protection
    damaged_files: Count
    lost_backups: Count
    missing_bodies: Count
    trouble: Trouble | None
    heals: Count
    evidence_files: Count
    erased_before: Annotated[Count, "Its files have nothing that was erased before this log entry."]
    sync_seconds: Seconds | None
    uptime_seconds: Seconds


class Node(TypedDict):
    id: str
    url: str | None
    cluster: Cluster | None
    error: str | None


class Nodes(TypedDict):
    nodes: list[Node]


class LogEntry(TypedDict):
    index: Count
    term: Count
    time: ClusterTime | None
    wall_time: Time | None
    commit_seconds: Annotated[
        Seconds | None,
        "How long a majority took to store the entry. Null unless this node appended the entry as "
        "leader. A leader keeps this value for its last 10,000 entries.",
    ]
    commands: Sequence[Mapping[str, object]]
    events: NotRequired[
        Annotated[
            list[dict[str, object]] | None,
            "With `events=true`: the events that the entry caused; null if the node no longer has "
            "them.",
        ]
    ]


class LogPage(TypedDict):
    entries: list[LogEntry]
    first: Count | None
    last: Count | None


class Grant(TypedDict):
    roles: list[TokenRole]
    queues: Annotated[list[str] | None, "Where these roles are valid; null for all queues."]


class SignedToken(TypedDict):
    issuer: str
    rules: Annotated[list[Count], "The issuer's rules that the token matches. The first is 1."]
    claims: Annotated[dict[str, str], "Each value is written as JSON."]


class Access(TypedDict):
    needs_token: bool
    name: str | None
    roles: list[TokenRole]
    queues: list[str] | None
    grants: NotRequired[Annotated[list[Grant], "Only if the token has several."]]
    signed: NotRequired[Annotated[SignedToken, "Only if an issuer has signed the token."]]
    warning: str | None
    cluster_name: Annotated[str | None, "This node's `--cluster-name`."]
    monitor_meta: Annotated[list[str], "The fields of `meta` that the role `monitor` may search."]


class Issuers(TypedDict):
    issuers: list[str]


class Issuer(TypedDict):
    url: Annotated[str, "If the provider sends `iss` with the code, it must be this."]
    authorization_url: Annotated[
        str, "Add `redirect_uri`, `state`, `nonce`, `code_challenge` and `code_challenge_method`."
    ]
    sends_iss: Annotated[bool, "If true, refuse a code that comes without `iss`."]


class LoggedIn(TypedDict):
    name: str
    token: str
    expires_in: Annotated[float, "Seconds."]
    refresh_token: Annotated[str | None, "After a renewal, null means that the old one stays."]


class Life(TypedDict):
    status: Literal["alive"]


class CurrentTime(TypedDict):
    unix_microseconds: int


class Readiness(TypedDict):
    status: Literal["ready", "not ready"]
    reason: NotRequired[str]
    traceback: NotRequired[Annotated[str, "Of the exception at which the node has halted."]]


class QueueHistory(TypedDict):
    until: Time
    step_seconds: Count
    waiting: dict[str, list[Count | None]]


class HistorySeries(TypedDict):
    submitted: list[Count | None]
    completed: list[Count | None]
    failed: list[Count | None]
    retrying: list[Count | None]
    waiting: list[Count | None]
    oldest_seconds: list[Seconds | None]


class HistoryMark(TypedDict):
    time: Time
    kind: str
    node: str


class History(TypedDict):
    leader_since: Time
    until: Time
    step_seconds: Count
    steps: HistorySeries
    marks: list[HistoryMark]
    queues: QueueHistory


class Stop(TypedDict):
    since: Time
    reason: str | None
    by: Annotated[str | None, "The name of the operator's token."]


class RefusedType(Stop):
    type: str


class Maintenance(TypedDict):
    mode: Annotated[Stop | None, "Null while the maintenance mode is off."]
    refused_types: list[RefusedType]
