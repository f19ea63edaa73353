"""Checks that dates and delays are correct, even if a minority of the nodes has wrong clocks.

The date is the state machine's wall time plus its calendar offset. It must never be ahead of the
real (simulated) time, and delays must never end early. If all clocks are correct, even a leader's
first date must include the time without a leader. At the end of the run the date must be correct.
While the clocks of a majority are wrong, the cluster cannot know the correct date. After such a
period, the date is checked only at the end of the run. But it can still know how much time passes:
while a majority keeps running, and also across outages if the clocks were only ever set back.

An entry is *timed* if a majority measures the wall time with its monotonic clocks, which no fault
sets, and already did so when the entry was written.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from quorate.chaos.simulation.faults.fault import Fault
from quorate.chaos.simulation.hosts.cluster import Cluster
from quorate.chaos.simulation.hosts.host import EPOCH_MS
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.chaos.simulation.invariants.entries import Finding, apply_entry
from quorate.chaos.simulation.invariants.raft import engine_of
from quorate.chaos.simulation.runner import Simulation
from quorate.chaos.simulation.workload import Watcher
from quorate.cluster.raft.engine import Engine
from quorate.cluster.state_machine.machine import StateMachine

TOLERANCE_MS = 3_000  # With slow links, the state machine's clock can lag by this much.
# How long the state machine's clock may stay wrong after the hosts' clocks are corrected.
SETTLED_MS = 3_000
# Wall time may lose this much in a run. It is less than the generators let the hosts sleep.
LOST_MS_MAX = 60_000
# Outages in a run are much shorter than this, so a correction of this size cannot look like one.
FAR_BEHIND_MS = 3_600_000


def judge_time(run: Simulation) -> Iterator[Finding]:
    """Apply the merged log to a new state machine, and check the time of each entry."""
    machine = StateMachine()
    timekeeping, readings = Timekeeping(machine), run.cluster.watcher(HostClocks).readings
    for index, applied in sorted(run.judge.ledger.items()):
        timekeeping.note_term(applied.term, readings[index])
        if applied.command is not None:
            apply_entry(machine, index, applied)
            yield from timekeeping.after(readings[index], term=applied.term)
    yield from timekeeping.finished()


class Reading(NamedTuple):
    """The real time and the state of the hosts' clocks when an entry was first applied."""

    real_ms: int
    is_majority_right: bool  # Since the previous entry.
    were_all_right: bool  # Since the start of the run.
    is_timed: bool
    # Whether the clocks of a majority were right at first, and since then right or far behind.
    were_only_set_back: bool


class HostClocks(Watcher):
    """Remembers during a run whether the hosts' wall clocks have been wrong."""

    def __init__(self, cluster: Cluster) -> None:
        self.readings: dict[int, Reading] = {}  # By log index.
        self._world = cluster.world
        self._nodes = cluster.nodes
        self._was_any_wrong = False
        self._was_majority_wrong = False  # Since the last reading.
        self._errors_ms: set[int] = set()  # The errors that clocks had since the last reading.
        self._was_ever_timed = False
        # The end of the log when a majority began to keep the time; None while it does not.
        self._untimed_index: int | None = None
        self._were_only_set_back = True

    def injected(self, fault: Fault) -> None:
        if fault.kind in ("skew", "skew_all"):
            self.note_skew(self._nodes, is_majority=fault.kind == "skew_all")

    def first_applied(self, node: SimulatedNode, index: int) -> None:
        self.readings[index] = self._read(self._nodes, engine_of(node))

    def note_skew(self, nodes: Iterable[SimulatedNode], *, is_majority: bool) -> None:
        """Record that a fault has set one clock, or the clocks of a majority."""
        self._was_any_wrong = True
        self._was_majority_wrong |= is_majority
        self._errors_ms.update(node.host.skew_ms for node in nodes)

    def _read(self, nodes: Iterable[SimulatedNode], engine: Engine | None) -> Reading:
        """Return the reading for an entry that *engine* has just applied.

        Call this once for each entry, in order: it also begins the period for the next reading.
        """
        names = [] if engine is None else [member.id for member in engine.configuration.members]
        members = [node for node in nodes if node.name in names]
        wrong = [node.host.skew_ms for node in members if node.host.skew_ms]
        is_right = not self._was_majority_wrong and 2 * len(wrong) < len(names)
        if not is_right:
            is_far_behind = all(error <= -FAR_BEHIND_MS for error in self._errors_ms if error)
            self._were_only_set_back &= self._was_ever_timed and is_far_behind
        timing = [node for node in members if node.replica and node.replica.knows_wall_time]
        is_timed = 2 * len(timing) > len(names)
        if not is_timed:
            self._untimed_index = None
        elif engine is not None:
            if self._untimed_index is None:
                self._untimed_index = engine.log.last_index
            is_timed = engine.applied_index >= self._untimed_index
        self._was_ever_timed |= is_timed
        self._was_majority_wrong = False
        self._errors_ms = set(wrong)
        return Reading(
            real_ms=EPOCH_MS + self._world.real_ms,
            is_majority_right=is_right,
            were_all_right=not self._was_any_wrong,
            is_timed=is_timed,
            were_only_set_back=self._were_only_set_back,
        )


class AppliedAt(NamedTuple):
    """When an entry was applied, in real time and on the state machine's clock."""

    real_ms: int
    state_ms: int


class Timekeeping:
    """Compares the state machine's clock with the real time, entry by entry.

    Call `note_term` before each entry is applied, and `after` afterwards if it has commands.
    """

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine  # The caller applies the log to this machine.
        self._base: AppliedAt | None = None  # When the first entry with a correct date was applied.
        self._was_unknowable = False  # Whether the clocks of a majority have ever been wrong.
        # The time since which a majority of the clocks has been correct.
        self._known_since_ms: int | None = None
        self._late_ms = 0  # How far the date of the latest entry was behind the real time.
        self._term_starts_ms: dict[int, int] = {}  # When each term's first entry was applied.
        self._elapsed = ElapsedTime(machine)

    def note_term(self, term: int, reading: Reading) -> None:
        """Record an entry of *term*. A leader serves only after its first entry is applied."""
        self._term_starts_ms.setdefault(term, reading.real_ms)
        self._elapsed.note(reading)

    def after(self, reading: Reading, *, term: int) -> Iterator[tuple[str, str]]:
        """Check the time of the entry that the state machine has just applied."""
        machine = self._machine
        real_ms = reading.real_ms
        yield from self._elapsed.after(reading)
        if not reading.is_majority_right:
            self._was_unknowable = True
            self._known_since_ms = None
        elif self._known_since_ms is None:
            self._known_since_ms = real_ms
        date_ms = machine.wall_time_ms + machine.calendar_offset_ms
        self._late_ms = real_ms - date_ms
        if self._was_unknowable:
            return
        stale_ms = self._term_starts_ms[term] - date_ms
        if reading.were_all_right and stale_ms > TOLERANCE_MS:
            yield (
                "a new leader's dates are current",
                f"entry {machine.applied_index} is dated {stale_ms} ms before its term began",
            )
        if self._base is None:
            if abs(self._late_ms) < TOLERANCE_MS:
                self._base = AppliedAt(real_ms, machine.wall_time_ms)
            return
        if -self._late_ms > TOLERANCE_MS:
            yield (
                "dates do not run ahead",
                f"the cluster's date is {-self._late_ms} ms ahead at entry {machine.applied_index}",
            )
        passed_ms = real_ms - self._base.real_ms
        counted_ms = machine.wall_time_ms - self._base.state_ms
        if counted_ms > passed_ms + TOLERANCE_MS:
            yield (
                "delays are not cut short",
                f"the cluster's clock advanced {counted_ms} ms in {passed_ms} ms of real time",
            )

    def finished(self) -> Iterator[tuple[str, str]]:
        """Check the date at the end of the run, when all nodes are connected again."""
        yield from self._elapsed.finished()
        since_ms = self._known_since_ms
        date_ms = self._machine.wall_time_ms + self._machine.calendar_offset_ms
        real_ms = date_ms + self._late_ms
        is_known = since_ms is not None and real_ms - since_ms > SETTLED_MS
        if is_known and abs(self._late_ms) > TOLERANCE_MS:
            yield "the date is correct at the end", f"the date is {self._late_ms} ms behind"


class ElapsedTime:
    """Checks that wall time counts the time that passes, and no correction of the clocks."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._first: AppliedAt | None = None  # The first entry at which a majority kept the time.
        self._last: AppliedAt | None = None
        self._was_timed = False  # Whether a majority has kept the time since the last entry.
        self._were_only_set_back = True

    def note(self, reading: Reading) -> None:
        """Record any entry, even one without a time."""
        self._was_timed &= reading.is_timed
        self._were_only_set_back = reading.were_only_set_back

    def after(self, reading: Reading) -> Iterator[tuple[str, str]]:
        """Check the entry that the state machine has just applied."""
        now = AppliedAt(reading.real_ms, self._machine.wall_time_ms)
        last, self._last = self._last, now
        is_knowable = self._was_timed or self._were_only_set_back
        # Until the clocks are corrected, nobody knows how long an outage that they hide was.
        is_hidden = any(jump.hides_outage for jump in self._machine.set_backs)
        self._was_timed = reading.is_timed and not is_hidden
        if self._first is None or last is None:
            self._first = now if reading.is_timed else None
            return
        # An entry may be applied long after it was written, so allow for the whole run.
        counted_ms, run_ms = now.state_ms - last.state_ms, now.real_ms - EPOCH_MS
        if is_knowable and counted_ms > run_ms + TOLERANCE_MS:
            yield (
                "a correction of the clocks is not elapsed time",
                f"entry {self._machine.applied_index} adds {counted_ms} ms in a run of {run_ms} ms",
            )

    def finished(self) -> Iterator[tuple[str, str]]:
        """Check that wall time includes all outages and all sleep."""
        first, last = self._first, self._last
        # A large negative offset means that the clocks are still far behind.
        is_corrected = self._machine.calendar_offset_ms > -FAR_BEHIND_MS // 2
        if first is None or last is None or not (self._were_only_set_back and is_corrected):
            return
        lost_ms = (last.real_ms - first.real_ms) - (last.state_ms - first.state_ms)
        if lost_ms > LOST_MS_MAX:
            yield "outages and sleep are elapsed time", f"wall time has lost {lost_ms} ms"
