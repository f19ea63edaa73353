"""Decides which files are the project's code, and finds their functions.

Only those files have *points*, at which a crash test can inject a fault (`points.py`). This module
changes no function: `statements.py` does.
"""

from __future__ import annotations

import gc
import os
import re
import sys
import weakref
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from types import CellType, FunctionType, ModuleType
from typing import Any

from quorate.worker.handler import Handler
from quorate.worker.loading.modules import load_modules

Modules = Sequence[ModuleType | str]

_TESTS = re.compile(r"tests?(\.py)?|test_.*\.py|.*_test\.py|conftest\.py")
_MIGRATIONS = {"migrations", "alembic"}
_STANDARD_LIBRARY = (f"{Path(os.__file__).parent}{os.sep}", "<frozen ")
_WRAPPER_DEPTH = 2  # How many objects may lie between a handler or a wrapper and its function.
_VARS = vars(ModuleType)["__dict__"]  # `vars` would load a lazy module.
_DJANGO_TASKS = ("quorate.django.", "django.tasks.", "django_tasks.")


class Sources:
    """The files of one crash test. The names of lines are relative to *root*."""

    def __init__(
        self, test_file: Path, root: Path, modules: Modules = (), exclude: Modules = ()
    ) -> None:
        self.test_file = str(test_file)
        self.fakes: set[str] = set()  # The test files and excluded files that were found.
        self._root = Path(os.path.realpath(root))
        self._named = ((modules, True), (exclude, False))  # Each list, and whether it has points.
        self._chosen: dict[str, bool] = {}  # Whether a named module or package has points.
        self._handler_files: set[str] = set()
        self._handler_packages: set[str] = set()
        self._short_paths: dict[str, str | None] = {}  # None for a file without points.
        self._functions: dict[tuple[str, str], set[weakref.ref[FunctionType]]] = defaultdict(set)

    def find_all_functions(self) -> None:
        """Search the whole process for functions, once. This undoes `gc.freeze`."""
        if not self._functions:
            gc.unfreeze()
            self.find_new_functions()

    def find_new_functions(self) -> None:
        """Add the functions made since `gc.freeze`. Only `gc` finds those in every registry."""
        for function in [value for value in gc.get_objects() if type(value) is FunctionType]:
            home = function.__code__.co_filename, _module_of(function)
            self._functions[home].add(weakref.ref(function))

    def add_handlers(self, handlers: Iterable[Callable[..., Any]]) -> None:
        """Count the files and the packages of *handlers* as the project's, and import `modules`."""
        for modules, has_points in self._named:
            for module in modules:
                name = module.__name__ if isinstance(module, ModuleType) else module
                if isinstance(module, str):
                    load_modules(name)
                self._chosen[name.removesuffix(".*")] = has_points
        files = {
            function.__code__.co_filename: _module_of(function)
            for handler in handlers
            for function in _user_functions(handler)
        }
        modules_of = {path: name for path, name in files.items() if path != self.test_file}
        # If some handlers are in a working tree, the installed ones belong to libraries.
        local = [name for path, name in modules_of.items() if not _is_library(path)]
        packages = {name.partition(".")[0] for name in local or modules_of.values()}
        if not (files.keys() <= self._handler_files and packages <= self._handler_packages):
            self._handler_files |= files.keys()
            self._handler_packages |= packages
            # The files that had no points may have some now, so forget those decisions.
            self._short_paths = {path: name for path, name in self._short_paths.items() if name}

    def functions(self) -> Iterator[tuple[str, list[FunctionType]]]:
        """Yield each file that has points, with its functions."""
        for (path, module), references in list(self._functions.items()):
            if path not in self._short_paths:
                self._short_paths[path] = self._name_in_points(path, module)
            if self._short_paths[path] is not None:
                yield (
                    path,
                    [function for reference in list(references) if (function := reference())],
                )

    def modules(self) -> Iterator[tuple[str, Mapping[str, Any], bool]]:
        """Yield each module of the project, its variables, and whether it is a test or a fake.

        A module comes after those that it has imported, as it does in `sys.modules`.
        """
        for module, value in list(sys.modules.items()):
            names = _VARS.__get__(value) if issubclass(type(value), ModuleType) else {}
            if type(path := names.get("__file__")) is str:
                if path not in self._short_paths:
                    self._short_paths[path] = self._name_in_points(path, module)
                if name := self._short_paths.get(path):
                    is_test = any(map(_TESTS.fullmatch, name.split("/")))
                    yield module, names, is_test or path == self.test_file
                elif path in self.fakes:
                    yield module, names, True

    def short_path(self, path: str) -> str | None:
        """The name that a file has in points, or None if it has none."""
        return self._short_paths.get(path)

    def _name_in_points(self, path: str, module: str) -> str | None:
        """The file's name in points, or None if it has no points. Adds test files to `fakes`."""
        chosen = [other for other in self._chosen if f"{module}.".startswith(f"{other}.")]
        has_handler = path in self._handler_files
        is_named = has_handler or chosen or module.partition(".")[0] in self._handler_packages
        is_source = has_handler or path.endswith(".py")
        if _is_ours(module) or not is_source or (not is_named and _is_library(path)):
            return None
        file = Path(os.path.realpath(path))
        is_in_root = file.is_relative_to(self._root) and not self._is_in_environment(file)
        # Another folder may be temporary, and so have a new name in each trial.
        depth = module.count(".") + 1 + (file.name == "__init__.py")
        name = file.relative_to(self._root) if is_in_root else Path(*Path(path).parts[-depth:])
        # If `modules` and `exclude` both cover the module, the most specific entry decides.
        nearest = max(chosen, key=len, default=None)
        is_excluded = nearest is not None and not self._chosen[nearest]
        if not is_excluded and (nearest == module or has_handler):
            return name.as_posix()
        if not (is_in_root or is_named):
            return None
        if is_excluded or path == self.test_file or any(map(_TESTS.fullmatch, name.parts)):
            self.fakes.add(path)
            return None
        return name.as_posix() if _MIGRATIONS.isdisjoint(name.parts) else None

    def _is_in_environment(self, file: Path) -> bool:
        """Whether a *file* below the root is in a library, or in a virtual environment there."""
        folders = file.parents[: len(file.parts) - len(self._root.parts) - 1]
        return _is_library(str(file)) or any((path / "pyvenv.cfg").exists() for path in folders)


def _user_functions(handler: Callable[..., Any]) -> Iterator[FunctionType]:
    """Yield the user's functions behind *handler*, through decorators and Quorate's wrappers."""
    seen: dict[int, int] = {}  # The greatest depth with which each object was visited.
    # The objects to visit, each with a depth: how many more objects may lie before a function.
    pending: list[tuple[Any, int]] = [(handler, _WRAPPER_DEPTH)]
    while pending:
        value, depth = pending.pop()
        kind = type(value)  # `isinstance` would evaluate lazy objects.
        if seen.get(id(value), -1) >= depth or issubclass(kind, ModuleType | type):
            continue
        seen[id(value)] = depth
        if kind is not FunctionType:
            rest = depth if kind is CellType else depth - 1  # A closure's cell uses no depth.
            if rest >= 0:
                pending += [(inner, rest) for inner in gc.get_referents(value)]
        elif "__wrapped__" in vars(value):
            pending.append((value.__wrapped__, _WRAPPER_DEPTH))
        elif _is_users(value):
            yield value
        else:
            pending += [(cell, depth) for cell in value.__closure__ or ()]


def _is_users(function: FunctionType) -> bool:
    """Whether *function* is the user's. In an installed package, its module must have a task."""
    if _is_ours(_module_of(function)):
        return False
    kinds = set(map(type, list(function.__globals__.values())))
    return not _is_library(function.__code__.co_filename) or any(
        issubclass(kind, Handler)
        or (kind.__name__.endswith("Task") and kind.__module__.startswith(_DJANGO_TASKS))
        for kind in kinds
    )


def _module_of(function: FunctionType) -> str:
    return str(function.__globals__.get("__name__"))


def _is_ours(module: str) -> bool:
    return module.partition(".")[0] == "quorate"


def _is_library(path: str) -> bool:
    return path.startswith(_STANDARD_LIBRARY) or "site-packages" in path or "dist-packages" in path
