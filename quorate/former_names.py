"""Keeps the import names of earlier releases working, as aliases of today's modules.

Quorate itself does not import the old names. But tasks and steps store our exceptions under their
names of 0.6.0, because a workflow may compare such a name, and must decide alike on the workers of
every release.

Quorate 0.1.0 had top-level packages, such as `gateway` and `node`. A program's own folders with
these names take precedence, with or without an `__init__.py`.
A wheel does not contain packages with these names, because they could collide with other
packages. Instead, the files in the folder `former_names` make Python call `package_spec` when a
program imports an old name. In a clone of the repository, packages with the old names do exist, as
top-level folders.
"""

from __future__ import annotations

import importlib
import importlib.util
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType

# Name in 0.2.0 to 0.6.0 -> current name, for the modules and packages that have moved.
MOVED = {
    "quorate.gateway.client": "quorate.client",
    "quorate.gateway.conversion": "quorate.conversion",
    "quorate.gateway.forks": "quorate.runtime.forks",
    "quorate.gateway.mistakes": "quorate.runtime.mistakes",
    "quorate.gateway.threads": "quorate.runtime.threads",
    "quorate.gateway.tracing": "quorate.tracing",
    "quorate.gateway.types": "quorate.protocol.types",
    "quorate.gateway.validation": "quorate.protocol.validation",
    "quorate.gateway.wire": "quorate.protocol.wire",
    "quorate.node.local.child_process": "quorate.runtime.child_process",
    "quorate.node.logs": "quorate.logs",
    "quorate.node.runtime": "quorate.runtime.event_loop",
    "quorate.node.signals": "quorate.runtime.signals",
    "quorate.node.source_changes": "quorate.runtime.source_changes",
    "quorate.node.terminal": "quorate.runtime.terminal",
    "quorate.node.testing": "quorate.testing",
    "quorate.node.worker": "quorate.worker",
}
_RELEASED = {current: released for released, current in MOVED.items()}

PACKAGES = frozenset({"cluster", "gateway", "node", "chaos"})
# Name in 0.1.0 -> current name, for modules that have moved and that programs may import.
MOVED_AFTER_FIRST_RELEASE = {
    "chaos.history": "chaos.lab.history",
    "chaos.lab": "chaos.lab.lab",
    "chaos.measures": "chaos.lab.history",
    "chaos.setting": "chaos.lab.setting",
    "chaos.targets.contract": "chaos.targets.target",
    "gateway.blocking": "client.blocking",
    "gateway.client": "client.client",
    "gateway.client_errors": "client.errors",
    "gateway.event_source": "client.events",
    "gateway.handles": "client.handles",
    "gateway.submissions": "client.submissions",
    "node.context": "worker.context",
    "node.handlers": "worker.builtin_tasks",
    "node.lifeline": "runtime.child_process",
    "node.pytest_plugin": "testing.pytest_plugin",
    "node.tasks": "worker.tasks",
    "node.waiting": "node.local.cluster",
    "node.worker": "worker.worker",
}
_MARK = "_IS_FORMER_NAME"  # This attribute marks a package that was imported by its old name.


def current_name(released: str) -> str:
    """The name that a module, or something in it, has today. Other names are not changed."""
    return _renamed(released, MOVED)


def released_name(current: str) -> str:
    """The name under which a module, or a class in it, is stored. Other names are not changed."""
    return _renamed(current, _RELEASED)


def install() -> None:
    """Let the old names be imported. Each package that has lost a module calls this."""
    # Any other finder would load a second copy of a module, from the folder of its new package.
    if sys.meta_path[0] is not _finder:
        sys.meta_path.insert(0, _finder)


def package_spec(name: str) -> ModuleSpec | None:
    """Return the import spec that loads the package `quorate.<name>` under the old name *name*."""
    folder = Path(__file__).parent / name
    return importlib.util.spec_from_file_location(
        name, folder / "__init__.py", submodule_search_locations=[str(folder)]
    )


def path_of(name: str, path: list[str]) -> list[str]:
    """Return `__path__` for an old package name, with Quorate's own folders left out."""
    import pkgutil  # noqa: PLC0415 - Only programs for 0.1.0 need it.

    install()
    return [folder for folder in pkgutil.extend_path(path, name) if not _is_ours(Path(folder))]


class _FormerModules:
    """Imports an old name as an alias of the current module, not as a copy."""

    def __init__(self) -> None:
        self._specs: dict[str, ModuleSpec | None] = {}  # The original specs, by old name.

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if current_name(fullname) == fullname and not _is_of_first_release(fullname, path):
            return None
        try:
            ours = importlib.util.find_spec(_today(fullname))
        except ModuleNotFoundError:
            return None
        if ours is None:
            return None
        if fullname.partition(".")[2] == "__main__":  # Run by `python -m`, not imported.
            return importlib.util.spec_from_file_location(fullname, ours.origin)
        # `importlib.abc.Loader` is too slow to import.
        return ModuleSpec(fullname, self)  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        install()  # Another finder, such as that of pytest, may have taken the first place.
        module = importlib.import_module(_today(spec.name))
        self._specs[spec.name] = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Restore the module's `__spec__`, which importing it under the old name has overwritten.

        The module is not executed here, because `create_module` has already imported it.
        """
        assert module.__spec__ is not None
        module.__spec__ = self._specs.pop(module.__spec__.name)


_finder = _FormerModules()


def _is_of_first_release(name: str, path: Sequence[str] | None) -> bool:
    """Whether the module *name* is in a package of 0.1.0, and is not the program's own."""
    package, _, rest = name.partition(".")
    if package not in PACKAGES or not rest or not _is_former(package):
        return False
    parent = sys.modules.get(name.rpartition(".")[0])
    is_ours = parent is not None and parent.__name__.startswith("quorate.")
    return is_ours or PathFinder.find_spec(name, path) is None


def _today(former: str) -> str:
    """Return the current name of a module."""
    name = MOVED_AFTER_FIRST_RELEASE.get(former, former)
    return current_name("quorate." + name.removeprefix("quorate."))


def _renamed(name: str, table: dict[str, str]) -> str:
    if name.startswith("quorate."):
        for old, new in table.items():
            if f"{name}.".startswith(f"{old}."):
                return new + name.removeprefix(old)
    return name


def _is_ours(folder: Path) -> bool:
    """Whether *folder* is one of Quorate's packages, either installed or in a clone."""
    package = folder / "__init__.py"
    return package.is_file() and _MARK.encode() in package.read_bytes()


def _is_former(package: str) -> bool:
    """Whether *package* is an alias of Quorate's package, not a package of the program."""
    return hasattr(sys.modules.get(package), _MARK)
