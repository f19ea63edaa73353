"""Nodes of the released and of the current program can restore each other's snapshots."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.crash.conftest import SMALL_PACKS, SNAPSHOTS_OFTEN, MakeNodes, Report
from tests.crash.ledger import Ledger
from tests.crash.nodes import Nodes

pytestmark = pytest.mark.long

ACKNOWLEDGED = 200  # This many submissions and completions precede the replacement of each node.
INSTALLED = r" installed a snapshot at "


async def test_each_program_installs_the_snapshots_of_the_other(
    released_root: Path, make_nodes: MakeNodes, seed: int, report: Report
) -> None:
    # A new node syncs each pack that it fetches, so tiny ones barely keep up with the load.
    nodes = make_nodes(**SNAPSHOTS_OFTEN, **SMALL_PACKS | {"pack_bytes": 128 * 1024})
    nodes.roots = dict.fromkeys(nodes.names, released_root)
    ledger = Ledger(nodes, seed=seed, has_large_bodies=True)
    await nodes.start()

    async with ledger.under_load():
        for name in nodes.names:
            await ledger.acknowledgements(ACKNOWLEDGED)
            await replace(nodes, name, None)
            ledger.note_hashes(await nodes.whole())
        upgraded = nodes.count_lines(INSTALLED)
        assert nodes.packs()
        for name in nodes.names:
            await ledger.acknowledgements(ACKNOWLEDGED)
            await replace(nodes, name, released_root)
            ledger.note_hashes(await nodes.whole())
    await ledger.settle()

    returned = nodes.count_lines(INSTALLED) - upgraded
    report(f"{upgraded} snapshots installed on the way there, {returned} on the way back")
    assert upgraded >= len(nodes.names)
    assert returned >= len(nodes.names)


async def replace(nodes: Nodes, name: str, root: Path | None) -> None:
    """Restart a node with an empty disk. It runs the code at *root*, or else the current code."""
    await nodes.kill(name)
    shutil.rmtree(nodes.data[name])
    nodes.roots.pop(name, None)
    if root is not None:
        nodes.roots[name] = root
    await nodes.start(name)
