"""What the simulation runs for the store."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.hosts.clock import seeded_rng
from quorate.chaos.simulation.plan import ALL_FEATURES_FROM, Plan
from quorate.chaos.simulation.workload import SMALL_TASKS, Workload, WorkloadProfile
from tests.workloads.store.clients import StoreUser
from tests.workloads.store.invariants import judge_store

_VALUE_BYTES = 20_000  # The largest in `FULL_STORE`. Values of this size are stored in packs.
_QUOTA_BYTES = 75 * _VALUE_BYTES  # So few values fit that a run uses up the quota.

STORE = WorkloadProfile(
    why="clients compete for the keys of the store, and repeat their writes, while nodes fail",
    fault_generators=(
        generators.change_leader,
        generators.kill,
        generators.isolate,
        generators.power_cut,
        generators.pause,
    ),
    pace=(1.5, 3.0),
    shape={
        "nodes": (3,),
        "seconds": (14.0,),  # Long enough for several faults at that pace.
        "store_users": (3,),
        # A few tasks share the log with the store, and are kept rare so that runs are quick.
        "submitters": (1,),
        "workers": (1,),
        "readers": (0,),
        "is_upgraded": (*[False] * 7, True),  # One run in eight begins with the last release.
        "pause_seconds": (0.6,),
        **SMALL_TASKS,
        "snapshot_bytes": (4_000, 40_000),  # Small, so that nodes load the store from snapshots.
    },
)
FULL_STORE = STORE._replace(
    why="large values and tasks use up a disk quota that changes when nodes restart",
    fault_generators=(generators.kill, generators.kill, generators.change_leader),
    shape={
        **STORE.shape,
        "is_upgraded": (False,),
        # Each start of a node takes the next quota, so the cluster's quota falls and rises.
        "disk_quotas": ((*[_QUOTA_BYTES] * 3, 2 * _QUOTA_BYTES // 5, 2 * _QUOTA_BYTES),),
        "payload_bytes": (_VALUE_BYTES,),
        "body_bytes": (_VALUE_BYTES,),
        "pack_bytes": (10 * _VALUE_BYTES,),
        "body_cache_bytes": (0, 50_000),  # None, or two values, so that most reads go to the disk.
        "erase_seconds": (6.0,),  # Deleted values leave the disks within a run.
        "snapshot_bytes": (20 * _VALUE_BYTES,),
    },
)
WITH_STORE = 0.2  # The share of ordinary plans that have users of the store.


def _ordinary_plan(plan: Plan) -> Plan:
    if plan.seed >= ALL_FEATURES_FROM and seeded_rng(plan.seed, "store").random() < WITH_STORE:
        return plan.changed(store_users=2)
    return plan


WORKLOAD = Workload(
    profiles={"store": STORE, "full-store": FULL_STORE},
    knobs={"store_users": 0},
    clients=lambda plan: {StoreUser: plan.knobs["store_users"]},
    at_end=lambda run: (
        judge_store(run.judge.ledger, run.history.attempts) if run.plan.knobs["store_users"] else ()
    ),
    ordinary_plan=_ordinary_plan,
)
