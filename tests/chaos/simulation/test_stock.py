"""The same checks on unmodified pysyncobj: they detect D1, D2, D5 and D11 of raft.md."""

from __future__ import annotations

import gc
import logging
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from quorate.chaos.simulation.runner import CONVERGENCE_SECONDS
from tests.chaos.simulation.stock import StockCluster, StockNode, own_journals

# pysyncobj leaves its dump files open, and Python warns when they are collected.
pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings(
        "ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"
    ),
]

MakeStock = Callable[..., StockCluster]


@pytest.fixture
def make() -> Iterator[MakeStock]:
    """Creates clusters of unmodified pysyncobj, which end with the test."""
    made: list[StockCluster] = []

    def make(seed: int, **settings: Any) -> StockCluster:
        made.append(StockCluster(seed, **settings))
        return made[-1]

    logging.disable(logging.CRITICAL)
    with own_journals():
        yield make
    logging.disable(logging.NOTSET)
    for stock in made:
        stock.world.end()
    made.clear()
    gc.collect()


def test_d1_a_snapshot_on_its_way_commits_what_nobody_else_has(
    make: MakeStock, tmp_path: Path
) -> None:
    stock = make(11, dumps=tmp_path, latency=(0.001, 0.002), logCompactionBatchSize=64)
    old = stock.elect()
    cut = stock.cut(old)
    for number in range(5):
        stock.submit(old, b"lost %d" % number)
    assert stock.until(lambda: any(leads(node) for node in stock.others(old)))
    new = next(node for node in stock.others(old) if leads(node))
    for number in range(50):
        stock.submit(new, b"kept %d" % number)
    stock.run(1)
    assert new.engine is not None
    new.engine.forceLogCompaction()
    stock.run(0.2)

    stock.network.heal(cut)
    stock.run(5)

    assert [payload for payload in stock.acknowledged if payload.startswith(b"lost")]
    assert "applied entries agree" in {violation.rule for violation in stock.judge.violations}


def test_d2_a_reset_connection_and_one_crash_lose_what_was_acknowledged(make: MakeStock) -> None:
    guilty = [seed for seed in range(5) if rules_broken_by_a_reset(make, seed)]

    assert guilty


def test_d5_a_commit_index_is_trusted_beyond_the_log(make: MakeStock) -> None:
    stock = make(1, latency=(0.001, 0.002))
    leader = stock.elect()
    for number in range(20):
        stock.submit(leader, b"%d" % number)
    stock.run(2)

    for node in stock.nodes:
        node.kill()
        node.journal.lose_tail(5)
        node.start()
    stock.run(1)

    assert stock.judge.violations[0].rule == "the commit index is within the log"


def test_d11_a_divergent_log_is_mended_one_entry_a_heartbeat(make: MakeStock) -> None:
    stock = make(3, latency=(0.001, 0.002))
    old = stock.elect()
    cut = stock.cut(old)
    for number in range(400):
        stock.submit(old, b"old %d" % number)
    assert stock.until(lambda: any(leads(node) for node in stock.others(old)))
    new = next(node for node in stock.others(old) if leads(node))
    for number in range(400):
        stock.submit(new, b"new %d" % number)
    stock.run(2)

    stock.network.heal(cut)

    assert not stock.until(lambda: items(old) == items(new), CONVERGENCE_SECONDS)
    assert not stock.judge.violations


def leads(node: StockNode) -> bool:
    return node.engine is not None and node.engine.is_leader


def items(node: StockNode) -> list[bytes]:
    return [] if node.engine is None else node.engine.items


def rules_broken_by_a_reset(make: MakeStock, seed: int) -> set[str]:
    """One member is behind, the connection to the other is reset, then the leader dies."""
    stock = make(seed, latency=(0.03, 0.045), appendEntriesBatchSizeBytes=2_000)
    leader = stock.elect()
    near, far = stock.others(leader)
    assert near.engine is not None
    cut = stock.cut(far)
    for number in range(40):
        stock.submit(leader, b"x%03d" % number + b"." * 300)
    stock.run(0.06)
    stock.network.reset(leader.name, near.name)
    held = len(near.engine.log)
    is_lost = stock.until(lambda: is_truncated(stock, near, held), 3)
    if not is_lost and not stock.judge.violations:
        return set()
    leader.kill()
    stock.network.heal(cut)
    stock.run(10)
    return {violation.rule for violation in stock.judge.violations}


def is_truncated(stock: StockCluster, node: StockNode, held: int) -> bool:
    """Whether *node* lacks entries although all 40 payloads were acknowledged.

    The leader needed *node* for its majority, so *node* must have stored them earlier.
    """
    assert node.engine is not None
    return len(stock.acknowledged) == 40 and len(node.engine.log) < held + 40
