"""Keeps the import names of Quorate 0.1.0, such as `gateway` and `node`, working.

The old names are aliases of the modules in `quorate`. A program's own folders with these names take
precedence, with or without an `__init__.py`. Quorate itself does not import the old names.

A wheel does not contain packages with the old names, because they could collide with other
packages. Instead, the files in the folder `former_names` make Python call `package_spec` when a
program imports an old name. In a clone of the repository, packages with the old names do exist, as
top-level folders.
"""

from __future__ import annotations

import importlib
import importlib.util
import pkgutil
import sys
from collections.abc import Sequence
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType

PACKAGES = frozenset({"cluster", "gateway", "node", "chaos"})
# Old name -> current name, for modules that have moved and that programs may import.
MOVED = {
    "chaos.history": "chaos.lab.history",
    "chaos.lab": "chaos.lab.lab",
    "chaos.measures": "chaos.lab.history",
    "chaos.setting": "chaos.lab.setting",
    "chaos.targets.contract": "chaos.targets.target",
    "gateway.blocking": "gateway.client.blocking",
    "gateway.client": "gateway.client.client",
    "gateway.client_errors": "gateway.client.errors",
    "gateway.event_source": "gateway.client.events",
    "gateway.handles": "gateway.client.handles",
    "gateway.submissions": "gateway.client.submissions",
    "node.context": "node.worker.context",
    "node.handlers": "node.worker.builtin_tasks",
    "node.lifeline": "node.local.child_process",
    "node.pytest_plugin": "node.testing.pytest_plugin",
    "node.tasks": "node.worker.tasks",
    "node.waiting": "node.local.cluster",
    "node.worker": "node.worker.worker",
}
_MARK = "_IS_FORMER_NAME"  # This attribute marks a package that was imported by its old name.


def package_spec(name: str) -> ModuleSpec | None:
    """Return the import spec that loads the package `quorate.<name>` under the old name *name*."""
    folder = Path(__file__).parent / name
    return importlib.util.spec_from_file_location(
        name, folder / "__init__.py", submodule_search_locations=[str(folder)]
    )


def path_of(name: str, path: list[str]) -> list[str]:
    """Return `__path__` for an old package name, with Quorate's own folders left out."""
    if not any(isinstance(finder, _FormerModules) for finder in sys.meta_path):
        sys.meta_path.insert(0, _FormerModules())
    return [place for place in pkgutil.extend_path(path, name) if not _is_ours(Path(place))]


class _FormerModules(MetaPathFinder, Loader):
    """Imports `gateway.x` as an alias of `quorate.gateway.x`, not as a copy."""

    def __init__(self) -> None:
        self._specs: dict[str, ModuleSpec | None] = {}  # The original specs, by old name.

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        package, _, rest = fullname.partition(".")
        if package not in PACKAGES or not rest or not _is_former(package):
            return None
        parent = sys.modules.get(fullname.rpartition(".")[0])
        is_ours = parent is not None and parent.__name__.startswith("quorate.")
        if not is_ours and PathFinder.find_spec(fullname, path) is not None:
            return None  # The module belongs to the user's program, not to Quorate.
        try:
            ours = importlib.util.find_spec(_today(fullname))
        except ModuleNotFoundError:
            return None
        if ours is None:
            return None
        if rest == "__main__" and ours.origin is not None:  # Run by `python -m`, not imported.
            return importlib.util.spec_from_file_location(fullname, ours.origin)
        return ModuleSpec(fullname, self)

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        module = importlib.import_module(_today(spec.name))
        self._specs[spec.name] = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Restore the module's `__spec__`, which importing it under the old name has overwritten.

        The module is not executed here, because `create_module` has already imported it.
        """
        assert module.__spec__ is not None
        module.__spec__ = self._specs.pop(module.__spec__.name)


def _today(former: str) -> str:
    """Return the current name of a module."""
    return f"quorate.{MOVED.get(former, former)}"


def _is_ours(folder: Path) -> bool:
    """Whether *folder* is one of Quorate's packages, either installed or in a clone."""
    package = folder / "__init__.py"
    return package.is_file() and _MARK.encode() in package.read_bytes()


def _is_former(package: str) -> bool:
    """Whether *package* is an alias of Quorate's package, not a package of the program."""
    return hasattr(sys.modules.get(package), _MARK)
