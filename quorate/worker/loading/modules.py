"""Imports the modules that a user names. `shop.*` names the package `shop` and all its modules.

It knows nothing of what the modules contain.
"""

from __future__ import annotations

import importlib
import pkgutil
import re
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import ModuleType
from typing import NoReturn

from quorate.base.errors import ConfigurationError
from quorate.client.current_run import waits
from quorate.logs import enable_loggers
from quorate.worker.loading import flask_context
from quorate.worker.loading.lazy_imports import resolve_lazy_imports

_ALL = ".*"
# Importing these would start a program, or need what production does not have.
_LEFT_OUT = re.compile(r"__\w+__|tests?|test_\w*|conftest|migrations|alembic|node_modules")
FOR_DJANGO = "use `manage.py` with quorate_worker, quorate_apply, quorate_check or quorate_replay"


def is_pattern(name: str) -> bool:
    """Whether *name* stands for all modules of a package."""
    return name.endswith(_ALL)


def covers(name: str, other: str) -> bool:
    """Whether *name* stands for all that *other* does. Each is a module or a pattern."""
    if not is_pattern(name):
        return name == other
    prefix = name.removesuffix("*")
    below = other[len(prefix) :].split(".")
    return f"{other}.".startswith(prefix) and not any(map(_LEFT_OUT.fullmatch, below))


def expanded(names: Iterable[str]) -> Iterator[str]:
    """Yield *names*, with the names of its modules in place of each pattern."""
    for name in names:
        yield from load_modules(name) if is_pattern(name) else (name,)


def load_modules(name: str) -> dict[str, ModuleType]:
    """Import a module, or those of a pattern in alphabetical order.

    Raises:
        ConfigurationError: the module or the package was not found.
    """
    root = name.removesuffix(_ALL)
    if not all(root.split(".")):
        raise ConfigurationError(_not_found_message(root))
    try:
        module = import_module(root)
    except ModuleNotFoundError as error:
        if error.name is None or not f"{root}.".startswith(f"{error.name}."):
            if advice := _advice_for_src(error.name or ""):
                error.add_note(advice)
            raise  # The module exists, but imports a missing module, which the traceback names.
        raise ConfigurationError(_not_found_message(root)) from None
    except Exception as error:
        if type(error).__name__ in ("AppRegistryNotReady", "ImproperlyConfigured"):
            advice = f"If the module has Django's tasks, {FOR_DJANGO}"
            raise ConfigurationError(f"cannot import {root}: {error}\n{advice}") from error
        raise
    submodules = dict(_import_all(root, module, name)) if is_pattern(name) else {}
    resolve_lazy_imports([root, *submodules])
    return {root: module, **submodules}


def import_module(name: str) -> ModuleType:
    """Import a module of the user's program.

    Many programs configure logging when they are imported. By default, that disables all existing
    loggers. This function enables Quorate's loggers again, because they report why tasks fail.
    """
    is_new = name not in sys.modules
    with refusing_waits(name):
        module = importlib.import_module(name)
    if is_new:
        enable_loggers()
        flask_context.note_import(name)
    return module


@contextmanager
def refusing_waits(name: str) -> Iterator[None]:
    """Make a wait for a task raise while *name* is imported. It would block a worker for ever."""

    def refuse(task_id: str) -> NoReturn:
        # A command shows a `QuorateError` without the traceback, which names the line.
        raise RuntimeError(
            f"the import of {name} waits for task {task_id}, but a worker runs no task until it has"
            " imported its modules: move this code to another program, or under"
            ' `if __name__ == "__main__":`'
        )

    token = waits.set(refuse)
    try:
        yield
    finally:
        waits.reset(token)


def _import_all(name: str, package: ModuleType, pattern: str) -> Iterator[tuple[str, ModuleType]]:
    for child in _children_of(package):
        full_name = f"{name}.{child}"
        # The import would replace a variable of the package that has the module's name.
        kept = {child: vars(package)[child]} if child in vars(package) else {}
        try:
            module = import_module(full_name)
        except SystemExit:
            raise ConfigurationError(
                f"{pattern!r} includes {full_name}, which exits when it is imported: put its code"
                ' under `if __name__ == "__main__":`'
            ) from None
        except Exception as error:
            error.add_note(f"{full_name} was imported because {pattern!r} includes it")
            raise
        vars(package).update(kept)
        yield full_name, module
        yield from _import_all(full_name, module, pattern)


def _children_of(package: ModuleType) -> list[str]:
    places = list(vars(package).get("__path__", ()))
    names = {module.name for module in pkgutil.iter_modules(places)}
    # `pkgutil` does not list the folders without `__init__.py`, which Python imports too.
    entries = (path for place in places for path in Path(place).glob("*"))
    names |= {path.name for path in entries if path.is_dir() and any(path.rglob("*.py"))}
    return sorted(name for name in names if name.isidentifier() and not _LEFT_OUT.fullmatch(name))


def _not_found_message(name: str) -> str:
    advice = _advice_for_src(name) or "write its name as in an import statement"
    package = name.partition(".")[0]
    # A shell replaces `shop.*` by files such as `shop.db`.
    if package.isidentifier() and ("*" in name or {package, name} <= _files_in(Path())):
        advice += f". For all modules of the package, write '{package}.*', with the quotes"
    return f"there is no module {name!r} in the working directory or on the Python path: {advice}"


def _advice_for_src(name: str) -> str | None:
    package = name.partition(".")[0]
    if package in sys.modules or _files_in(Path("src")).isdisjoint((package, f"{package}.py")):
        return None
    return f"{package} is in src/, so run `pip install -e .`, or set PYTHONPATH=src"


def _files_in(folder: Path) -> set[str]:
    return {path.name for path in folder.glob("*")}
