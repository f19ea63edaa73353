"""Watches a program's Python files, for `--reload`. It imports none of them."""

from __future__ import annotations

import asyncio
import contextlib
import importlib.util
import logging
import os
from collections.abc import AsyncIterator, Iterable
from pathlib import Path

import watchfiles

from quorate.base.errors import ConfigurationError

_FIRST_REPORT_MS = 100  # How soon watchfiles first reports, which shows that it is watching.
_INSTALLED = "site-packages"


class SourceChanges:
    """Collects the names of changed files until `next` or `take` returns them."""

    def __init__(self, directories: Iterable[Path]) -> None:
        self.directories = tuple(directories)
        self._changed: set[str] = set()
        self._wakeup = asyncio.Event()
        self._watching = asyncio.create_task(self._watch())
        self._watching.add_done_callback(lambda _task: self._wakeup.set())

    async def next(self) -> str:
        """Wait for a change since the last call, and return the files' names for a message.

        Raises:
            ConfigurationError: the directories cannot be watched.
        """
        while not self._changed:
            await self._wait()
        return self.take()

    def take(self) -> str:
        """Like `next`, but without waiting. Call it just before the files are imported."""
        first, *others = sorted(self._changed) or [""]
        self._changed.clear()
        name = first.removeprefix(f"{self.directories[0]}{os.sep}")
        return f"{name} and {len(others)} more" if others else name

    async def _wait(self) -> None:
        if self._watching.done():
            names = ", ".join(map(str, self.directories))
            raise ConfigurationError(f"--reload cannot watch {names}: {self._watching.exception()}")
        await self._wakeup.wait()
        self._wakeup.clear()

    async def _watch(self) -> None:
        logging.getLogger("watchfiles").setLevel(logging.WARNING)
        is_first = True
        async for changes in watchfiles.awatch(
            *self.directories,
            watch_filter=watchfiles.PythonFilter(),
            rust_timeout=_FIRST_REPORT_MS,
            yield_on_timeout=True,
            ignore_permission_denied=True,
        ):
            for _, path in changes:
                _forget_bytecode(path)
                self._changed.add(path)
            if changes or is_first:  # `watched` waits for the first report, even an empty one.
                self._wakeup.set()
            is_first = False


@contextlib.asynccontextmanager
async def watched(modules: Iterable[str]) -> AsyncIterator[SourceChanges]:
    """Watch the working directory, and the packages of *modules* unless they are installed.

    Every change after the context has opened is noticed.
    """
    changes = SourceChanges(_directories(modules))
    try:
        await changes._wait()
        yield changes
    finally:
        changes._watching.cancel()
        await asyncio.gather(changes._watching, return_exceptions=True)


def _directories(modules: Iterable[str]) -> list[Path]:
    directories = [Path.cwd()]
    for package in filter(None, (module.partition(".")[0] for module in modules)):
        spec = importlib.util.find_spec(package)
        if spec is None:
            continue
        beside = [Path(spec.origin).parent] if spec.origin and spec.has_location else []
        for place in map(Path, spec.submodule_search_locations or beside):
            if _INSTALLED not in place.parts and not any(map(place.is_relative_to, directories)):
                directories.append(place)
    return directories


def _forget_bytecode(path: str) -> None:
    """Python would use stale bytecode after an edit of the same size within the same second."""
    with contextlib.suppress(OSError):
        Path(importlib.util.cache_from_source(path)).unlink()
