"""What the simulation runs for tasks from backups. The other workloads make the tasks."""

from quorate.chaos.simulation.workload import Workload
from tests.workloads.resubmits.invariants import ResubmitPromises
from tests.workloads.resubmits.removed_tasks import RemovalPromises

WORKLOAD = Workload(profiles={}, invariants=(ResubmitPromises, RemovalPromises))
