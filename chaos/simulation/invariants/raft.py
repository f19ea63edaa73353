"""Checks Raft's guarantees and the replicated state across all nodes while a simulation runs.

`Judge` observes the nodes and ends the run at the first violation. `history.py` has the checks that
run after the simulation has finished.

`CommitSafety` checks that no committed entry can be lost: a node that lacks such an entry must not
be able to win an election (Raft, §5.4.3). The check runs only when a leader's commit index
increases or a log loses its last entries, because nothing else can put an entry at risk. If a node
is down, the check uses its last known log, because the node cannot restart with more entries.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from quorate.base.errors import StorageError
from quorate.chaos.checkers.evidence import Entry
from quorate.chaos.simulation.hosts.clock import World
from quorate.chaos.simulation.hosts.network import Network
from quorate.chaos.simulation.hosts.node import InjectedError, SimulatedNode
from quorate.chaos.simulation.invariants import agreement
from quorate.chaos.simulation.invariants.leader_stability import Health
from quorate.chaos.simulation.invariants.membership import Members
from quorate.chaos.simulation.observer import Observer
from quorate.chaos.simulation.workload import Watcher
from quorate.cluster.raft.engine import Engine
from quorate.cluster.raft.log import EVICTED, Log
from quorate.cluster.raft.membership import Configuration
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.memory import disk_quota
from quorate.cluster.state_machine.operations.records import Operations

# The positions in a log entry, which is a tuple.
_COMMAND: Final = 0
_INDEX: Final = 1
_TERM: Final = 2


class _Seen(NamedTuple):
    """The state of a node after its last tick."""

    engine: Engine
    last_index: int
    last_term: int
    committed: int  # The leader's commit index; 0 on other nodes.


class CommitSafety:
    """Checks that no node can win an election without all committed entries."""

    def __init__(self) -> None:
        # Whether committing an entry of an earlier term is a violation even where it is safe.
        self.is_strict = True
        self._seen: dict[str, _Seen] = {}

    def ticked(self, name: str, engine: Engine, applied: tuple[int, int]) -> str | None:
        """Check the node *name* after its engine has finished a tick, and remember its state.

        *applied* is the index and term of the newest entry that any node has applied. If a
        committed entry could now be lost, return a description of the risk. Otherwise return None.
        """
        _, last_index, last_term = engine.log[-1]
        commit = engine.commit_index if engine.is_leader else 0
        before = self._seen.get(name)
        self._seen[name] = _Seen(engine, last_index, last_term, commit)
        if before is None:
            return None
        if (
            engine is not before.engine
            or _term_at(engine.log, before.last_index) != before.last_term
        ):
            # The node has restarted, or its log no longer has its former last entry.
            return self._find_risk(*applied)
        term = _term_at(engine.log, commit)
        if commit > before.committed and term is not None:
            # Figure 8 needs rare timing to lose such an entry, so do not wait for that.
            has_led_since_last_tick = before.committed > 0 and before.last_term == engine.term
            if self.is_strict and has_led_since_last_tick and term != engine.term:
                what = f"{name} counted replicas of entry {commit}, of the earlier term {term}"
                return "; ".join(filter(None, (what, self._find_risk(commit, term))))
            return self._find_risk(commit, term)
        return None

    def _find_risk(self, index: int, term: int) -> str | None:
        engines = {name: seen.engine for name, seen in self._seen.items()}
        for name, engine in engines.items():
            if _lacks(engine.log, index, term) and _can_win(engine, engines):
                return f"{name} lacks entry {index} of term {term}, but could be elected"
        return None


def _lacks(log: Log, index: int, term: int) -> bool:
    return index >= log[0][_INDEX] and _term_at(log, index) != term


def _term_at(log: Log, index: int) -> int | None:
    """The term of the entry at *index*; None if the log does not contain it."""
    first = log[0][_INDEX]
    return log[index - first][_TERM] if first <= index <= log[-1][_INDEX] else None


def _can_win(candidate: Engine, engines: Mapping[str, Engine]) -> bool:
    """Whether a majority of the members in *candidate*'s configuration would vote for it.

    If a voter's disk was restored from an older copy, the voter compares the candidate's log with
    the log that it had before the restore.
    """
    if not candidate.is_member or candidate.is_recovering:
        return False
    config = candidate.configuration
    voters = [
        name
        for name, engine in engines.items()
        if config.counts(name, engine.incarnation) and engine.vote_threshold <= candidate.end
    ]
    return len(voters) >= config.votes_needed


# A leader that loses its majority steps down after 1 s. This limit is higher, because the leader
# checks its majority only at intervals.
ALONE_SECONDS_MAX = 1.5
CHECK_SECONDS = 0.5  # How often the expensive checks run.


class Violation(NamedTuple):
    """A violated invariant."""

    at: float
    rule: str
    what: str

    def __str__(self) -> str:
        return f"+{self.at:.2f} s {self.rule}: {self.what}"


class Applied(NamedTuple):
    """The entry at one log index, recorded when the first node applied it."""

    term: int
    command: bytes | None
    state_hash: bytes
    node: str


class Judge:
    """Observes all nodes and checks the invariants. Implements `node.Witness`."""

    def __init__(self, world: World, network: Network) -> None:
        self.violations: list[Violation] = []
        self.ledger: dict[int, Applied] = {}  # The merged log: all applied entries, by index.
        self.leaders: dict[int, str] = {}  # By term.
        self.members = Members()
        # How often each notable event, such as a leadership transfer, occurred.
        self.counters: Counter[str] = Counter()
        self.health = Health(world, network)
        self.observer = Observer(world)
        # For each node, the injected disk fault that allows the node to fail.
        self.excuses: dict[str, str] = {}
        self.corrupted = agreement.Corrupted()
        self.nodes: list[SimulatedNode] = []
        self.watchers: list[Watcher] = []  # Those of the loaded workloads.
        self.log: Callable[[str], None] = lambda _line: None  # Writes to the run's event log.
        self._world = world
        self._newest = 0  # The highest log index in `self.ledger`.
        self.commit_safety = CommitSafety()
        self._committed_in: dict[int, int] = {}  # Index -> the term in which it was first applied.
        self._leased_at: dict[int | None, int] = {}  # The log index of each lease token.
        self._applied: dict[str, int] = {}  # Last index that each node applied since its start.
        self._leads: dict[str, int] = {}  # Current leaders, with their terms.
        self._serves: dict[str, int] = {}  # Leaders that have served requests, with their terms.
        self._transferring: set[str] = set()  # Leaders that are transferring leadership.

    def broken(self, rule: str, what: str) -> None:
        """Record a violation and end the run, because later results would be meaningless."""
        self.violations.append(Violation(self._world.now, rule, what))
        self.log(f"BROKEN {rule}: {what}")
        self._world.halt()

    # The methods of node.Witness.

    def started(self, node: SimulatedNode) -> None:
        self._applied.pop(node.name, None)
        self.health.disturb(node.name)
        self.observer.started(node)
        self.log(f"{node.name} is up")

    def applied(
        self, node: SimulatedNode, index: int, term: int, command: bytes | None, state_hash: bytes
    ) -> None:
        if self.corrupted.is_excused(node.name, self._world.now, agreement.OUT_SECONDS):
            return
        self.observer.applied(node, Entry(index, term, command), state_hash)
        last = self._applied.get(node.name, 0)
        if index <= last:
            self.broken(
                "the applied index only increases", f"{node.name} applied {index} after {last}"
            )
        self._applied[node.name] = index
        known = self.ledger.get(index)
        if known is None:
            engine = engine_of(node)
            self.ledger[index] = Applied(term, command, state_hash, node.name)
            for watcher in self.watchers:
                watcher.first_applied(node, index)
            self._committed_in[index] = term if engine is None else engine.term
            self._newest = max(self._newest, index)
            self._world.record(b"applied", state_hash)
            self._check_leases(node, index)
            return
        if known.term != term or known.command != command:
            self.broken(
                "applied entries agree",
                f"entry {index} on {node.name} (term {term}) "
                f"differs from the one on {known.node} (term {known.term})",
            )
        elif known.state_hash != state_hash:
            self.broken(
                "nodes have the same state at the same index",
                f"{node.name} differs from {known.node} after entry {index}",
            )

    def _check_leases(self, node: SimulatedNode, index: int) -> None:
        """Report a reused token now, because it soon breaks invariants that hide the cause."""
        events = node.replica.machine.state.ring.of_entry(index) if node.replica else ()
        for event in events:
            if event.kind != "leased":
                continue
            if event.lease_token in self._leased_at:
                indexes = [self._leased_at[event.lease_token], index]
                what = f"lease {event.lease_token} was granted twice, in entries {indexes}"
                self.broken("lease tokens only increase", what)
            self._leased_at[event.lease_token] = index

    def configured(self, node: SimulatedNode, index: int, configuration: Configuration) -> None:
        if not self.members.agree(index, configuration):
            self.broken(
                "nodes agree on the members",
                f"{node.name} applied a different configuration at entry {index}",
            )

    def ticked(self, node: SimulatedNode) -> None:
        engine = engine_of(node)
        if engine is None:
            return
        error = node.replica.upkeep_failures.newest if node.replica else None
        if error is not None and not isinstance(error, InjectedError):
            self.broken("upkeep raises no error", f"{node.name}: {error.__cause__ or error!r}")
        last = engine.log[-1][_INDEX]
        if engine.commit_index > last:
            self.broken(
                "the commit index is within the log",
                f"{node.name} committed up to {engine.commit_index}, its log ends at {last}",
            )
        newest = self.ledger.get(self._newest)
        applied = (self._newest, newest.term if newest is not None else 0)
        risk = self.commit_safety.ticked(node.name, engine, applied)
        if risk is not None:
            self.broken("committed entries are never lost", risk)
        leads = self._leads.get(node.name)
        if engine.is_leader:
            if leads != engine.term:
                self._leads[node.name] = engine.term
                self._took_over(node, engine)
            self._detect_transfer(node, engine)
            for watcher in self.watchers:
                watcher.leader_ticked(node)
        elif leads is not None:
            del self._leads[node.name]
            self._stepped_down(node, engine, leads)

    def ended(self, node: SimulatedNode, why: str) -> None:
        self.log(f"{node.name} is down: {why}")
        self.observer.ended(node)
        self._leads.pop(node.name, None)
        self._serves.pop(node.name, None)
        self._transferring.discard(node.name)
        self._applied.pop(node.name, None)
        self.health.disturb(node.name)

    def failed(self, node: SimulatedNode, error: BaseException) -> None:
        self.log(f"{node.name} fails: {error}")
        self.observer.ended(node)
        if node.name not in self.excuses or not isinstance(error, StorageError | OSError):
            self.broken("no node fails without a disk fault", f"{node.name}: {error}")

    def raised(self, node: SimulatedNode, context: dict[str, Any]) -> None:
        error = context.get("exception")
        self.broken(
            "all exceptions are handled", f"{node.name}: {context.get('message')}: {error!r}"
        )

    # Leaders.

    def _detect_transfer(self, node: SimulatedNode, engine: Engine) -> None:
        """Detect a leadership transfer, which shows as a leader that stops accepting proposals."""
        if engine.is_serving:
            self._serves[node.name] = engine.term
            self._transferring.discard(node.name)
        elif self._serves.get(node.name) == engine.term:
            self._transferring.add(node.name)
            self.health.disturb(node.name)

    def _took_over(self, node: SimulatedNode, engine: Engine) -> None:
        term = engine.term
        self.log(f"{node.name} leads term {term}")
        self.health.took_over(node.name)
        self._world.record(b"leads", node.name.encode(), b"%d" % term)
        other = self.leaders.get(term)
        # Even the same node must not win a term twice: that would mean it had forgotten its vote.
        # The exception is a node that is a majority by itself. It may win before its vote is on
        # disk, and after a crash win the same term again.
        if other is not None and (other != node.name or engine.configuration.votes_needed > 1):
            self.broken("one leader per term", f"{node.name} leads term {term}, as {other} did")
        self.leaders[term] = node.name
        missing = self._first_missing(engine)
        if missing is not None:
            self.broken(
                "leader completeness",
                f"{node.name} leads term {term} without entry {missing}, "
                f"which {self.ledger[missing].node} applied in term {self.ledger[missing].term}",
            )

    def _first_missing(self, engine: Engine) -> int | None:
        """The first entry that was committed in an earlier term and that the new leader lacks.

        A node may win an election after other nodes have already moved to a later term. Such a
        leader need not have entries that were committed in a later term (Raft, §5.4.3).
        """
        log = engine.log
        first = log[0][_INDEX]
        last = log[-1][_INDEX]
        for index, applied in self.ledger.items():
            if self._committed_in[index] >= engine.term:
                continue
            if index >= first and (index > last or log[index - first][_TERM] != applied.term):
                return index
        return None

    def _stepped_down(self, node: SimulatedNode, engine: Engine, term: int) -> None:
        self.log(f"{node.name} no longer leads term {term}")
        if node.name in self._transferring:
            self._transferring.discard(node.name)
            self.counters["hand-overs"] += 1
        if self.health.is_deposed_without_need(node, *self._members(engine)):
            self.broken(
                "a healthy leader is not deposed",
                f"{node.name} was deposed in term {term} despite a healthy disk and majority",
            )

    def _members(self, engine: Engine) -> tuple[list[SimulatedNode], list[str]]:
        """Return the members in *engine*'s configuration: the existing nodes, and all ids."""
        members = [member.id for member in engine.configuration.members]
        return [node for node in self.nodes if node.name in members], members

    # These checks are expensive, so they run only periodically.

    def check_nodes(self) -> None:
        """Compare logs, check all state machines, and report unhandled exceptions of tasks."""
        for node in self.nodes:
            if node.process is not None:
                node.process.sweep_tasks()
        running = [(node, engine_of(node)) for node in self.nodes if node.is_serving]
        engines = [(node, engine) for node, engine in running if engine is not None]
        for position, (node, engine) in enumerate(engines):
            for other, theirs in engines[position + 1 :]:
                index = first_mismatch(engine, theirs)
                if index is not None:
                    self.broken("log matching", f"{node.name}, {other.name}: entry {index}")
            self._check_majority(node, engine)
            assert node.replica is not None
            for rule, what in self.corrupted.check(node, self._world.now):
                self.broken(rule, what)
            if engine.is_out or self.corrupted.is_excused(node.name, self._world.now):
                continue
            self.observer.observe(node, engine.applied_index, node.replica.machine.state_hash)
            for watcher in self.watchers:
                watcher.check_state(node.name, node.replica.machine)

    def _check_majority(self, node: SimulatedNode, engine: Engine) -> None:
        """A leader without a majority must step down in time."""
        if not engine.is_leader:
            return
        alone = self.health.seconds_alone(node, *self._members(engine))
        if alone > ALONE_SECONDS_MAX:
            self.broken(
                "a leader without a majority steps down",
                f"{node.name} has led term {engine.term} without a majority for {alone:.2f} s",
            )

    def unsettled(self) -> str | None:
        """Describe the work that the cluster has not finished yet, or return None if it is idle."""
        names = {node.name for node in self.nodes if self.members.include(node.name)}
        for node in self.nodes:
            if node.replica is None or node.name not in names:
                continue
            machine = node.replica.machine
            for name, is_suspended in machine.worker_nodes.items():
                if is_suspended and name in names:
                    return f"{node.name} considers {name} silent"
            operation = next(iter(machine.state.of(Operations).open.values()), None)
            if operation is not None:
                return f"{node.name} has not finished {operation.id}"
            archive = machine.state.of(Archive)
            if archive.awaited or (archive.sizes and disk_quota.excess(machine.state) > 0):
                return f"{node.name} waits for the leader to read the archive"
            quotas = machine.state.disk.quotas
            is_stale = not all(map(self.members.include, quotas))
            if is_stale or quotas.get(node.name) != node.replica.settings.disk_bytes_max:
                return f"{node.name} has the disk quotas {quotas}"
        return None

    def compare_states(self) -> None:
        """Check that all nodes end with the same state, even those that installed a snapshot."""
        members = [node for node in self.nodes if self.members.include(node.name)]
        newest = self.ledger[self._newest].state_hash
        for node in members:
            if node.replica is not None and node.replica.machine.state_hash != newest:
                self.broken("all nodes converge", f"{node.name} has a different state at the end")
        for rule, what in agreement.compare_states(members):
            self.broken(rule, what)


def engine_of(node: SimulatedNode) -> Engine | None:
    """The engine of a node, if its replica runs."""
    return None if node.replica is None else node.replica.engine


def first_mismatch(engine: Engine, other: Engine) -> int | None:
    """Return the first index at which two logs differ although they must match, or None.

    Two logs must match up to the last index at which their entries have the same term.
    """
    mine, theirs = engine.log, other.log
    my_start, their_start = mine[0][_INDEX], theirs[0][_INDEX]
    first = max(my_start, their_start)
    last = min(mine[-1][_INDEX], theirs[-1][_INDEX])
    while last >= first and mine[last - my_start][_TERM] != theirs[last - their_start][_TERM]:
        last -= 1
    if last < first:
        return None
    # Skip the first entry. After a snapshot, it is a placeholder that has a term but no command.
    my_entries = mine[first + 1 - my_start : last + 1 - my_start]
    their_entries = theirs[first + 1 - their_start : last + 1 - their_start]
    if my_entries == their_entries:
        return None
    # Skip commands that were evicted from memory. They have already been applied, and applied
    # entries are compared separately.
    for a, b in zip(my_entries, their_entries, strict=True):
        if a != b and (a[_TERM] != b[_TERM] or EVICTED not in (a[_COMMAND], b[_COMMAND])):
            return a[_INDEX]
    return None
