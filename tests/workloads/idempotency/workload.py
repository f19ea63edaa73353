"""What the simulation runs for duplicates. The core's submitters send them."""

from quorate.chaos.simulation.workload import Workload
from tests.workloads.idempotency.invariants import DuplicatePromises

WORKLOAD = Workload(profiles={}, invariants=(DuplicatePromises,))
