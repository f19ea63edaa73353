"""The workloads that this process has loaded. Without any, only the core's clients and checks run.

Ours are in a clone of the repository, in the package `tests.workloads`.
"""

from __future__ import annotations

from functools import cache
from importlib import import_module
from pkgutil import iter_modules, walk_packages

from quorate.chaos.simulation.faults.injector import KINDS
from quorate.chaos.simulation.faults.wording import SENTENCES
from quorate.chaos.simulation.profiles.catalogue import PROFILES
from quorate.chaos.simulation.workload import Workload

WORKLOADS: list[Workload] = []  # In the order in which their clients start.
KNOBS: dict[str, float] = {}


@cache
def load_workloads(package_name: str) -> None:
    """Add each folder of a package to all later runs, with its profiles, faults and planted bugs.

    The folders that the package lists in `FIRST` come first, and then the others by name.

    Raises:
        ImportError: there is no such package, or it has no workloads.
    """
    if not all(part.isidentifier() for part in package_name.split(".")):
        raise ImportError(f"{package_name!r} is not the name of a package")
    package = import_module(package_name)
    folders = [each.name for each in iter_modules(getattr(package, "__path__", [])) if each.ispkg]
    if not folders:
        raise ImportError(f"{package_name!r} has no folder with a workload")
    for folder in dict.fromkeys((*getattr(package, "FIRST", ()), *folders)):
        workload = import_module(f"{package_name}.{folder}.workload").WORKLOAD
        WORKLOADS.append(workload)
        KNOBS.update(workload.knobs)
        PROFILES.update(workload.profiles)
        for inject, sentence in workload.fault_kinds:
            KINDS[inject.__name__], SENTENCES[inject.__name__] = inject, sentence
    for module in walk_packages(package.__path__, f"{package_name}."):
        if module.name.endswith("bugs"):
            import_module(module.name)  # This adds its bugs to their catalogue.
