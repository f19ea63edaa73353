"""What the simulation runs for workflows from backups. The other workloads make the workflows."""

from quorate.chaos.simulation.workloads.resubmits.invariants import ResubmitPromises
from quorate.chaos.simulation.workloads.workload import Workload

WORKLOAD = Workload(profiles={}, invariants=(ResubmitPromises,))
