"""What the simulation runs for tasks from backups. The other workloads make the tasks."""

from quorate.chaos.simulation.workloads.resubmits.invariants import ResubmitPromises
from quorate.chaos.simulation.workloads.resubmits.removed_tasks import RemovalPromises
from quorate.chaos.simulation.workloads.workload import Workload

WORKLOAD = Workload(profiles={}, invariants=(ResubmitPromises, RemovalPromises))
