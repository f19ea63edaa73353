"""What the simulation runs for the archive."""

from quorate.chaos.simulation.hosts.clock import seeded_rng
from quorate.chaos.simulation.plan import ALL_FEATURES_FROM, Plan, shaped
from quorate.chaos.simulation.workload import Workload
from tests.workloads.archive.clients import Historian
from tests.workloads.archive.invariants import ArchivePromises
from tests.workloads.bodies.workload import BODIES, RESTORED_BODIES, with_bodies
from tests.workloads.disk_quota.workload import SMALL_QUOTAS
from tests.workloads.shapes import SMALL_BLOCKS

ARCHIVE = BODIES._replace(
    why="old tasks are read, repeated, retried and deleted while packs are damaged and nodes fail",
    shape={**BODIES.shape, **SMALL_BLOCKS, "uploaders": (0, 0, 1)},
)
RESTORED_ARCHIVE = RESTORED_BODIES._replace(
    why="disks with archived tasks are restored from older copies, damaged or replaced",
    shape={**RESTORED_BODIES.shape, **SMALL_BLOCKS},
)
FULL_ARCHIVE = SMALL_QUOTAS._replace(
    why="archived tasks are evicted under a disk quota that changes",
    shape={
        **SMALL_QUOTAS.shape,
        **SMALL_BLOCKS,
        "submitters": (1,),
        "store_users": (0, 0, 1),
        "stewards": (0,),
        "payload_bytes": (8_000,),
        "body_bytes": (8_000,),
    },
)
WITH_ARCHIVE = 0.2  # The share of ordinary plans that have small archive blocks.
WITH_ARCHIVE_AND_BODIES = 0.6  # The same, among those that have large bodies.


def _ordinary_plan(plan: Plan) -> Plan:
    rng = seeded_rng(plan.seed, "archive")
    share = WITH_ARCHIVE_AND_BODIES if with_bodies(plan).body_bytes else WITH_ARCHIVE
    if plan.seed >= ALL_FEATURES_FROM and rng.random() < share:
        return shaped(plan, SMALL_BLOCKS, rng)
    return plan


WORKLOAD = Workload(
    profiles={
        "archive": ARCHIVE,
        "restored-archive": RESTORED_ARCHIVE,
        "full-archive": FULL_ARCHIVE,
    },
    clients=lambda plan: {Historian: plan.block_rows > 0},
    ordinary_plan=_ordinary_plan,
    read_invariants=(ArchivePromises,),
)
