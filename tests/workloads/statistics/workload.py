"""What the simulation runs for the statistics. The core's workers refuse some starts."""

from quorate.chaos.simulation.workload import Workload
from tests.workloads.statistics.invariants import RefusalPromises

WORKLOAD = Workload(profiles={}, invariants=(RefusalPromises,))
