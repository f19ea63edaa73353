"""All workloads. Each folder of this package is one."""

from __future__ import annotations

from importlib import import_module
from pkgutil import iter_modules

from quorate.chaos.simulation import workloads
from quorate.chaos.simulation.workloads.workload import Workload

# Seeds and saved plans replay only if clients start in the same order, so the order of these is
# fixed. New workloads need no entry: they start after these.
_FIRST = (
    "schedules", "flow_control", "owners", "maintenance", "erasure", "debounce", "audit", "topics",
    "output", "workflows", "uploads", "store", "batches", "crowds", "archive", "bodies", "sizes",
    "descendants",
)  # fmt: skip
_FOLDERS = [module.name for module in iter_modules(workloads.__path__) if module.ispkg]

WORKLOADS: tuple[Workload, ...] = tuple(
    import_module(f"{workloads.__name__}.{name}.workload").WORKLOAD
    for name in dict.fromkeys((*_FIRST, *_FOLDERS))
)
KNOBS = {name: default for workload in WORKLOADS for name, default in workload.knobs.items()}
