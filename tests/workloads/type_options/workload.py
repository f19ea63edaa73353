"""What the simulation runs for the options of types. The core's workers set them."""

from quorate.chaos.simulation.workload import Workload
from tests.workloads.type_options.invariants import TypePromises

WORKLOAD = Workload(profiles={}, invariants=(lambda _machine: TypePromises(),))
