"""The plan of a simulated run, generated from one seed: nodes, traffic and faults.

A plan is complete before the run starts: nothing in it depends on what happens later.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any

from quorate.base.values.step_values import NEWEST_REPLAY, SECOND_REPLAY
from quorate.chaos.simulation.faults.fault import Fault
from quorate.chaos.simulation.faults.generators import (
    CHANGES,
    GENERATORS,
    LOSSES,
    FaultGenerator,
    kill,
)
from quorate.chaos.simulation.hosts.clock import Rng, seeded_rng
from quorate.chaos.simulation.hosts.network import BYTES_PER_SECOND
from quorate.chaos.simulation.profiles.catalogue import ORIGINAL_PROFILES, PROFILES
from quorate.chaos.simulation.workload import WorkloadProfile
from quorate.chaos.simulation.workload_catalogue import KNOBS, WORKLOADS
from quorate.cluster.settings import BODY_CACHE_BYTES, COMPARE_SECONDS, ERASE_SECONDS, PACK_BYTES
from quorate.cluster.state_machine.archive.records import ArchiveSettings
from quorate.cluster.state_machine.packing import RANGE_BITS

SECONDS = (8.0, 20.0)  # The range for the length of the phase in which faults are injected.
PROFILED_SHARE = 0.2  # The share of seeds that use a workload profile.
PROFILED_NODES_MIN = 3  # The fault sequences of profiles need this many nodes.
# The profile name for runs without a workload profile. Such runs may use any fault generator.
ORDINARY = "ordinary"
# No fault starts before this time, so that the cluster can elect its first leader.
FIRST_FAULT_SECONDS = 1.0
# Seeds from this one on draw from all profiles, and add more features to ordinary plans.
# Tests and exercises name lower seeds, so those keep their plans.
ALL_FEATURES_FROM = 10_000
UPGRADE_SECONDS = (1.5, 4.0)  # The range of the times at which nodes are upgraded.


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """One run, as data. The same plan always gives the same run."""

    seed: int
    nodes: int
    seconds: float
    submitters: int
    workers: int
    readers: int
    pause_seconds: float  # A client's mean pause between two requests.
    burst: int  # How many requests a submitter may have in flight.
    payload_bytes: int
    latency: tuple[float, float]  # The range of the one-way network delay, in seconds.
    split: float  # The probability that a packet arrives in two pieces.
    sync_seconds: tuple[float, float]  # The duration of an fdatasync.
    lease_seconds: float
    segment_bytes: int
    snapshot_bytes: int  # How much the log grows before the next snapshot.
    batch_entries: int  # Maximum number of entries in one append message.
    tail_entries: int  # How many of the log entries that a snapshot covers are kept.
    faults: tuple[Fault, ...]
    stewards: int = 0  # Queue administrators. Older plan files do not have this field.
    deadly: float = 0.0  # The share of tasks that kill every worker that runs them.
    late_killers: int = 0  # Tasks that kill their workers after they have run alone for a minute.
    bytes_per_second: float = BYTES_PER_SECOND  # The speed of a healthy link.
    # The nodes' disk quotas. Nodes begin with different ones, and each start takes the next.
    disk_quotas: tuple[int, ...] = ()
    priorities: tuple[int, ...] = ()  # The leader priorities of the first nodes.
    limiters: int = 0  # Administrators of limits. With any, tasks have keys, tenants and limits.
    # The share of runs whose handlers choose a retry. If there are any, tasks have origins too.
    chosen_retries: float = 0.0
    workflow_users: int = 0  # Clients that submit, signal, cancel and retry workflows.
    step_workers: int = 0  # Further workers, which can run steps.
    newest_replay: int = SECOND_REPLAY  # Of the workers. Older plan files do not have this field.
    # Whether each node has the rules of the last release until the fault `upgrade` hits it.
    is_upgraded: bool = False
    # The largest result, progress, step, signal or output. If it is not 0, tasks have short
    # retentions, a client takes backups, and the bodies on all disks are checked.
    body_bytes: int = 0
    pack_bytes: int = PACK_BYTES
    body_cache_bytes: int = BODY_CACHE_BYTES
    erase_seconds: float = ERASE_SECONDS
    compare_seconds: float = COMPARE_SECONDS
    # If this is not 0, ended tasks and keys soon move to the archive, and a client revisits them.
    block_rows: int = 0
    page_postings: int = 4
    range_bits: int = RANGE_BITS
    key_seconds: float = 86_400.0
    # Whether there are idle workers, workers have tags of their own, and tasks name many limits.
    is_crowded: bool = False
    maximizers: int = 0  # Clients that draw all sizes up to their limits.
    # The limits of frames, entries and commands are divided by this, so that a run reaches them.
    shrinks: int = 1
    client_bytes_per_second: float = 0  # The speed of the clients' links. With 0, it has no limit.
    # The settings that workloads declare. In files and profiles they stand beside the fields.
    knobs: Mapping[str, Any] = field(default_factory=KNOBS.copy, hash=False)

    def changed(self, **values: Any) -> Plan:
        """A copy with other *values* for some fields or knobs."""
        knobs = {name: values.pop(name, value) for name, value in {**KNOBS, **self.knobs}.items()}
        return replace(self, **values, knobs=knobs)

    @property
    def archive(self) -> ArchiveSettings:
        """The nodes' settings for the archive."""
        return ArchiveSettings(
            self.block_rows,
            after_ms=300,
            rewrite_ms=2_000,
            buckets=2,
            page_postings=self.page_postings,
        )

    def as_json(self) -> dict[str, Any]:
        """The plan as JSON-compatible values, for saving to a file."""
        content = {**asdict(self), **self.knobs, "faults": [[*fault] for fault in self.faults]}
        del content["knobs"]
        return content

    @classmethod
    def from_json(cls, content: dict[str, Any]) -> Plan:
        """Rebuild a plan from the output of `as_json`."""
        faults = tuple(Fault(at, kind, tuple(args)) for at, kind, args in content["faults"])
        pairs = {name: tuple(content[name]) for name in ("latency", "sync_seconds")}
        pairs |= {name: tuple(content.get(name, ())) for name in ("disk_quotas", "priorities")}
        fields: dict[str, Any] = {**content, **pairs, "faults": faults}
        knobs = {name: fields.pop(name, default) for name, default in KNOBS.items()}
        return cls(**fields, knobs=knobs)


def draw(seed: int, *, nodes: int | None = None, profile: str | None = None) -> Plan:
    """Generate the plan for *seed*. If given, *nodes* and *profile* override the random choices."""
    rng = seeded_rng(seed, "plan")
    drawn_nodes = rng.choices((1, 3, 5), weights=(1, 7, 2))[0]
    latency_low = rng.choice((0.0001, 0.0005, 0.005))
    sync_low = rng.choice((0.0002, 0.001, 0.004))
    plan = Plan(
        seed=seed,
        nodes=nodes or drawn_nodes,
        seconds=rng.uniform(*SECONDS),
        submitters=rng.randint(1, 3),
        workers=rng.randint(0, 2),
        readers=rng.randint(0, 2),
        pause_seconds=rng.choice((0.1, 0.3, 0.6)),
        burst=rng.choice((1, 1, 1, 4)),
        payload_bytes=rng.choice((16, 16, 300, 20_000)),
        latency=(latency_low, latency_low * rng.uniform(1, 6)),
        split=rng.choice((0.0, 0.0, 0.1)),
        sync_seconds=(sync_low, sync_low * rng.uniform(1, 10)),
        lease_seconds=rng.choice((1.5, 4.0, 15.0)),
        segment_bytes=rng.choice((8_000, 100_000, 16 * 1024 * 1024)),
        snapshot_bytes=rng.choice((4_000, 40_000, 64 * 1024 * 1024)),
        batch_entries=rng.choice((2, 50, 1_024)),
        tail_entries=rng.choice((5, 100, 10_000)),
        faults=(),
        stewards=seeded_rng(seed, "stewards").choice((0, 0, 1)),
        newest_replay=NEWEST_REPLAY,
    )
    if seed >= ALL_FEATURES_FROM:
        compare_seconds = seeded_rng(seed, "compare").choice((3.0, COMPARE_SECONDS))
        plan = replace(plan, compare_seconds=compare_seconds)
    # Choose the profile with a separate random generator, so that this choice does not change the
    # plans that have no profile.
    rng = seeded_rng(seed, "theme")
    profiles = ORIGINAL_PROFILES if seed < ALL_FEATURES_FROM else sorted(PROFILES)
    drawn_profile = rng.choice(profiles) if rng.random() < PROFILED_SHARE else ORDINARY
    # Some of the original profiles belong to workloads, which may not be loaded.
    profile = profile or (drawn_profile if drawn_profile in PROFILES else ORDINARY)
    if profile == ORDINARY or (nodes is not None and nodes < PROFILED_NODES_MIN):
        return _ordinary(plan)
    return _profiled(plan, PROFILES[profile], fixed={} if nodes is None else {"nodes": (nodes,)})


def _ordinary(plan: Plan) -> Plan:
    """Add random features to *plan*, and faults from a random subset of the generators."""
    rng = seeded_rng(plan.seed, "faults")
    drawn = [generator for generator in GENERATORS if rng.random() < 0.35]
    left_out = rng.choice((CHANGES, LOSSES))
    fault_generators = [generator for generator in drawn if generator not in left_out] or [kill]
    pace = rng.choice((0.3, 1.0, 3.0))
    for workload in WORKLOADS:
        plan = workload.ordinary_plan(plan)
        fault_generators += workload.ordinary_faults(plan, left_out is not LOSSES)
    return replace(plan, faults=schedule(plan, fault_generators, pace, rng))


def _profiled(
    plan: Plan, profile: WorkloadProfile, *, fixed: Mapping[str, tuple[Any, ...]]
) -> Plan:
    """Apply the settings and faults of *profile* to *plan*. *fixed* overrides those settings."""
    rng = seeded_rng(plan.seed, "faults")
    plan = shaped(plan, {**profile.shape, **fixed}, rng)
    pace = rng.uniform(*profile.pace)
    return replace(plan, faults=schedule(plan, profile.fault_generators, pace, rng))


def shaped(plan: Plan, shape: Mapping[str, tuple[Any, ...]], rng: Rng) -> Plan:
    """Give each setting in *shape* one of its choices, at random.

    The knob of a workload that is not loaded is drawn too, so that later choices stay the same.
    """
    values = {name: rng.choice(choices) for name, choices in shape.items()}
    return plan.changed(**{name: values[name] for name in values if is_setting(name)})


def is_setting(name: str) -> bool:
    """Whether *name* is a field of plans, or the knob of a loaded workload."""
    return name in Plan.__dataclass_fields__ or name in KNOBS


def schedule(
    plan: Plan, fault_generators: Sequence[FaultGenerator], pace: float, rng: Rng
) -> tuple[Fault, ...]:
    """Generate faults, *pace* seconds apart on average, for the duration of the plan."""
    names = [f"node{number}" for number in range(1, plan.nodes + 1)]
    faults: list[Fault] = []
    if plan.is_upgraded:
        faults += [Fault(rng.uniform(*UPGRADE_SECONDS), "upgrade", (name,)) for name in names]
    at = FIRST_FAULT_SECONDS
    while True:
        at += rng.expovariate(1 / pace)
        if at >= plan.seconds:
            return tuple(sorted(fault for fault in faults if fault.at < plan.seconds))
        faults += rng.choice(fault_generators)(at, names, rng)
