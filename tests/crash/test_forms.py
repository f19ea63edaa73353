"""Clusters in which some nodes run the state machine's sources and others its compiled modules."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.crash.conftest import SNAPSHOTS_OFTEN, MakeNodes, Report
from tests.crash.ledger import Ledger

pytestmark = pytest.mark.faults

ACKNOWLEDGED = 400  # How many submissions and completions each step waits for.


def is_compiled_elsewhere() -> bool:
    """Whether another process uses the compiled state machine, as a node does."""
    program = (
        "from inspect import isfunction; "
        "from quorate.cluster.state_machine.machine import StateMachine; "
        "print(isfunction(StateMachine.apply_entry))"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True
    )
    return done.stdout.strip() == "False"


async def cut_logs(nodes) -> None:
    """Take snapshots until a node that is down now cannot catch up from any log."""
    newest = max(status["durable_index"] for status in await nodes.statuses())

    async def are_cut() -> bool:
        for process in nodes.running:
            await process.ask("snapshot")
        return all(status["first_index"] > newest for status in await nodes.statuses())

    await nodes.until(are_cut, f"all logs to start after entry {newest}")


async def test_both_forms_come_to_the_same_states_and_read_each_other_s_snapshots(
    make_nodes: MakeNodes, seed: int, report: Report
) -> None:
    if not is_compiled_elsewhere():
        pytest.skip("the machine was not compiled when Quorate was installed, or differs now")
    nodes = make_nodes(**SNAPSHOTS_OFTEN)
    nodes.interpreted.add("node1")
    ledger = Ledger(nodes, seed=seed)
    report(f"QUORATE_TEST_SEED={seed}")
    await nodes.start()

    async with ledger.under_load():
        for away in nodes.names:
            await ledger.acknowledgements(ACKNOWLEDGED)
            await nodes.kill(away)
            await ledger.acknowledgements(ACKNOWLEDGED)
            await cut_logs(nodes)
            await nodes.start(away)
            ledger.note_hashes(await nodes.whole())
    await ledger.settle()

    installed = nodes.count_lines(r" installed a snapshot at ")
    report(f"{installed} snapshots installed; {ledger.summary()}")
    assert installed >= len(nodes.names), "a node needed no snapshot: the test proves too little"
