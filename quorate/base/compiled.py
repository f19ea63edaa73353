"""Selects the compiled modules, if they were built from exactly the installed sources.

mypyc compiles the modules that every task passes through (`hatch_build.py`). The compiled modules
and their Python sources produce the same state from the same log, byte for byte. If a source file
differs in one character from what was compiled, the sources are used instead. A process uses either
all compiled modules or none.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Sequence
from functools import cached_property
from hashlib import blake2b
from importlib.machinery import EXTENSION_SUFFIXES, ModuleSpec
from importlib.util import find_spec, spec_from_file_location
from pathlib import Path

GROUP = "quorate_compiled"
# One library contains all compiled modules, so that calls between them are fast.
LIBRARY = f"{GROUP}__mypyc"
# The installed folder that has an extension module for each compiled source file.
PACKAGE = "quorate_compiled"
SOURCES = "SOURCES"  # The file in `PACKAGE` that stores the result of `fingerprint`.
# If this environment variable is set, compiled modules are neither built nor used.
INTERPRETED = "QUORATE_INTERPRETED"
NOTICE = "this node runs interpreted, which needs more CPU"  # A node logs it before the `advice`.


def fingerprint(root: Path, sources: Iterable[str]) -> str:
    """Return a line with the hash of all *sources* in *root*, then a line with each file name."""
    names = sorted(sources)
    digest = blake2b(digest_size=16)
    for name in names:
        content = (root / name).read_bytes()
        digest.update(len(content).to_bytes(8) + content)
    return "\n".join([digest.hexdigest(), *names])


class Finder:
    """Makes Python import compiled modules instead of their sources in the folder *root*."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._is_used = False
        self._is_forgone = False

    def find_spec(
        self, name: str, _path: Sequence[str] | None = None, _target: object = None
    ) -> ModuleSpec | None:
        """The compiled form of the module *name*, or None. Python's import system calls this."""
        if not name.startswith("quorate.") or self._folder is None:
            return None
        file = self._folder / f"{name}{EXTENSION_SUFFIXES[0]}"
        if not file.exists() or not self.is_compiled():
            return None
        self._is_used = True
        return spec_from_file_location(name, file)

    def is_available(self) -> bool:
        """Whether a new process would use compiled modules."""
        return self._is_current

    def is_compiled(self) -> bool:
        """Whether this process uses compiled modules."""
        return not self._is_forgone and self._is_current

    def advice(self) -> str | None:
        """How to get the compiled form; None if this process uses it or has chosen the sources."""
        if self._is_forgone or os.environ.get(INTERPRETED) or self._is_current:
            return None
        return (
            "install a compiled wheel (`make wheel`), reinstall with QUORATE_COMPILED=1, or run"
            " `make compiled` in a clone; see docs/guide/install.md"
        )

    def forgo(self) -> None:
        """Use the Python sources, because compiled modules cannot be patched at run time.

        This has no effect after a compiled module was imported.
        """
        self._is_forgone = not self._is_used

    @cached_property
    def _folder(self) -> Path | None:
        """The folder with the compiled modules; None if there are none for this Python."""
        library = None if os.environ.get(INTERPRETED) else find_spec(LIBRARY)
        if library is None or library.origin is None:
            return None
        return Path(library.origin).with_name(PACKAGE)

    @cached_property
    def _is_current(self) -> bool:
        if self._folder is None:
            return False
        try:
            built_from = (self._folder / SOURCES).read_text()
            return built_from == fingerprint(self._root, built_from.splitlines()[1:])
        except (OSError, ValueError):
            return False


_finder = Finder(Path(__file__).parents[1])
is_available = _finder.is_available
is_compiled = _finder.is_compiled
advice = _finder.advice
forgo = _finder.forgo


def prefer() -> None:
    """From now on, import the compiled modules if they match the sources."""
    sys.meta_path.insert(0, _finder)
