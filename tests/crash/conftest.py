"""Fixtures of the crash tests: clusters of processes, seeds, and messages on the terminal."""

from __future__ import annotations

import os
import random
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterable
from pathlib import Path
from typing import Any

import pytest

from tests.crash.nodes import Nodes
from tests.seeds import SEED

IN_CI = os.environ.get("CI", "").lower() in {"1", "true"}

MakeNodes = Callable[..., Nodes]
Report = Callable[[str], None]

# Nodes take a snapshot after a few hundred commands, and then keep almost no older log.
SNAPSHOTS_OFTEN = {"snapshot_bytes": 96 * 1024, "segment_bytes": 32 * 1024, "tail_entries": 50}
# Nodes write a pack after a few bodies, and read nearly every body from its pack.
SMALL_PACKS = {"pack_bytes": 32 * 1024, "body_cache_bytes": 16 * 1024}
# The `ArchiveSettings` with which ended tasks leave the memory at once, and the index has pages.
SMALL_BLOCKS = {"archive": (16, 200, 1_000, 16, 64)}


@pytest.fixture
async def make_nodes(tmp_path: Path) -> AsyncIterator[MakeNodes]:
    """Creates clusters of runner processes; all of them end with the test."""
    made: list[Nodes] = []

    def make(directory: Path = tmp_path, **options: Any) -> Nodes:
        made.append(Nodes(directory, **options))
        return made[-1]

    yield make
    for nodes in made:
        await nodes.close()


def drawn(names: Iterable[str], *, variable: str, default: int) -> list[str]:
    """A sample of *names*, chosen by the seed. The environment *variable* sets its size."""
    every = sorted(names)
    wanted = int(os.environ.get(variable) or default)
    return sorted(random.Random(SEED).sample(every, min(wanted, len(every))))


def skip_out_loud(reason: str) -> None:
    """Skip a test because of *reason*. In CI, fail instead, so that the problem is noticed."""
    if IN_CI:
        pytest.fail(f"must not be skipped in CI: {reason}")
    pytest.skip(reason)


@pytest.fixture
def report(request: pytest.FixtureRequest) -> Report:
    """Writes a message to the terminal, with the seconds since the start of the test."""
    terminal = request.config.pluginmanager.getplugin("terminalreporter")
    capture = request.config.pluginmanager.getplugin("capturemanager")
    began = time.monotonic()

    def say(text: str) -> None:
        line = f"\n  {request.node.name}, {time.monotonic() - began:.1f} s: {text}"
        # Parallel test processes have no terminal. pytest shows their output if the test fails.
        if terminal is None:
            sys.stdout.write(f"{line}\n")
            return
        with capture.global_and_fixture_disabled():
            terminal.write_line(line)

    return say


@pytest.fixture
def seed() -> int:
    """The seed of a test. It is written to the output, which pytest shows for a failed test."""
    sys.stdout.write(f"QUORATE_TEST_SEED={SEED}\n")
    return SEED
