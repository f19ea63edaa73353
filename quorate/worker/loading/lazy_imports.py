"""Carries out the lazy imports (PEP 810) of an application's own modules.

Otherwise a worker would miss their handlers and resources. Libraries stay lazy.
"""

from __future__ import annotations

import sys
import types
from collections.abc import Collection
from importlib.util import find_spec, resolve_name

from quorate.worker.loading.imports import is_application_file, with_imported


def resolve_lazy_imports(names: Collection[str]) -> None:
    """Import what the loaded modules *names* reach, directly or not."""
    if (lazy := getattr(types, "LazyImportType", None)) is None:
        return
    packages = {name.partition(".")[0] for name in names}
    done: set[str] = set()
    while modules := [name for name in with_imported(names) if name not in done]:
        done.update(modules)
        for module in filter(None, map(sys.modules.get, modules)):
            for variable, value in list(vars(module).items()):
                # Only its text tells its target, as in <lazy_import 'shop.database.pool'>.
                if type(value) is lazy and _is_own(repr(value).split("'")[1], module, packages):
                    getattr(module, variable)


def _is_own(target: str, importer: types.ModuleType, packages: set[str]) -> bool:
    package = resolve_name(target, importer.__package__).partition(".")[0]
    if package in packages or package in sys.modules:
        return package in packages or is_application_file(
            getattr(sys.modules[package], "__file__", None)
        )
    spec = find_spec(package)
    return spec is not None and (spec.origin is None or is_application_file(spec.origin))
