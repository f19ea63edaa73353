"""Power cuts of one, two or all nodes: their disks keep only the synced data.

Each node has its own file system in an image file. The tests simulate a power cut with ext4's
shutdown ioctl, which discards whatever is not in the journal yet. `QUORATE_TEST_POWER_CUTS` sets
how many nodes lose power in total. Use 10 to check a code change, and 50 for a long run.

The processes are stopped before their disks lose power, so that none can send anything afterwards.
Otherwise a process could see fdatasync succeed and acknowledge an append that was lost.
A host that really lost power could not send that acknowledgement.
"""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.crash.conftest import SMALL_BLOCKS, SMALL_PACKS, SNAPSHOTS_OFTEN, Report, skip_out_loud
from tests.crash.disks import LoopDisk, why_not
from tests.crash.ledger import BrokenWord, Ledger
from tests.crash.nodes import Nodes
from tests.crash.storms import storm

pytestmark = pytest.mark.faults

POWER_CUTS = int(os.environ.get("QUORATE_TEST_POWER_CUTS", "5"))

MakePowered = Callable[..., tuple[Nodes, Callable[[list[str]], Awaitable[None]]]]


@pytest.fixture
async def make_powered(tmp_path: Path) -> AsyncIterator[MakePowered]:
    """Creates a cluster with a disk for each node, and a function that cuts the power of nodes."""
    if reason := why_not(loop=True):
        skip_out_loud(reason)
    with ExitStack() as stack:
        made: list[Nodes] = []

        def make(**options: Any) -> tuple[Nodes, Callable[[list[str]], Awaitable[None]]]:
            nodes = Nodes(tmp_path, **options)
            made.append(nodes)
            disks = {}
            for name in nodes.names:
                disks[name] = LoopDisk(tmp_path / f"{name}.image", tmp_path / f"{name}.disk")
                stack.callback(disks[name].unmount)
                nodes.data[name] = disks[name].path / "data"

            async def cut_power(names: list[str]) -> None:
                await nodes.still(*names)
                for name in names:
                    disks[name].lose_power()
                await nodes.kill(*names)
                for name in names:
                    disks[name].unmount()
                    disks[name].mount()

            return nodes, cut_power

        yield make
        for nodes in made:
            await nodes.close()


async def test_what_was_acknowledged_survives_power_cuts_of_one_of_two_and_of_all(
    make_powered: MakePowered, seed: int, report: Report
) -> None:
    nodes, cut_power = make_powered(**SNAPSHOTS_OFTEN, **SMALL_PACKS, **SMALL_BLOCKS)
    ledger = Ledger(nodes, seed=seed, has_large_bodies=True)
    report(f"QUORATE_TEST_SEED={seed}")
    await nodes.start()

    await storm(ledger, strikes=POWER_CUTS, strike=cut_power)
    await ledger.settle()
    await ledger.check_disks()

    taken = nodes.count_lines(r" snapshot at \d+ took ")
    report(f"{POWER_CUTS} power cuts, {taken} snapshots; {ledger.summary()}")


async def test_a_node_that_forgets_to_sync_is_found_out(
    make_powered: MakePowered, seed: int, report: Report
) -> None:
    """Test the test itself: if a planted bug omits the sync, acknowledged writes are lost."""
    nodes, cut_power = make_powered(is_sync_forgotten=True)
    ledger = Ledger(nodes, seed=seed)
    await nodes.start()
    await ledger.submit_many(50)

    await cut_power(nodes.names)
    await nodes.start()

    with pytest.raises(BrokenWord, match="lost") as found:
        await ledger.settle()
    report(str(found.value))
