"""The catalogue of planted bugs, by name."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from importlib import import_module
from pkgutil import iter_modules

from quorate.chaos.simulation import bugs as core_bugs
from quorate.chaos.simulation.bugs.patching import PLANTED, Planted

# Importing a module adds its bugs to the catalogue. `load_workloads` adds those of features.
for _module in iter_modules(core_bugs.__path__, f"{core_bugs.__name__}."):
    import_module(_module.name)


def bugs() -> Mapping[str, Planted]:
    """Every planted bug."""
    return PLANTED


@contextmanager
def plant(name: str | None) -> Iterator[None]:
    """Plant the bug *name* while the context is open. If *name* is None, plant no bug."""
    with ExitStack() as stack:
        if name is not None:
            PLANTED[name].patch(stack)
        yield
