"""A node that has loaded a snapshot decides like one that has not, in entries of many commands.

Between the commands of an entry, limiters may have free units that they do not show yet. What a
snapshot omits, such as empty partitions and the order of dicts, must not matter then either.
"""

import os

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.flow_control import lines
from quorate.cluster.state_machine.records.ready import bundles
from quorate.cluster.state_machine.scheduling import scheduler
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.busy_entries import CrowdedWork, Work

SEED = int(os.environ.get("QUORATE_TEST_SEED", "0"))
NEW_SEEDS = range(SEED, SEED + 200)


def compare_with_copies(seed, version, monkeypatch):
    work = (CrowdedWork if seed % 3 == 2 else Work)(seed, version)
    driver = work.driver
    monkeypatch.setattr(lines, "LINE_MIN", work.rng.choice((1, 2, 4)))
    monkeypatch.setattr(bundles, "BUNDLED_MIN", work.rng.choice((2, 3, 8)))
    monkeypatch.setattr(scheduler, "LEASES_MAX", work.rng.choice((1, 1_000, 1_000)))
    for number, commands in enumerate(work.entries()):
        if not number % 4:
            copy = copy_of(driver.machine)
        applied = driver.entry(*commands)
        times = {"cluster_time_ms": driver.cluster_ms, "wall_time_ms": driver.wall_ms}
        copied = copy.apply_entry(commands, index=driver.index, term=1, **times)
        assert copied == applied, f"seed {seed}, entry {driver.index}"


@pytest.mark.parametrize(
    ("version", "seeds"),
    [
        # The former scheduler has branches that only these seeds reach.
        pytest.param(4, range(12), id="4-some", marks=pytest.mark.slow),
        pytest.param(4, NEW_SEEDS, id="4-new", marks=pytest.mark.search),
        pytest.param(NEWEST_VERSION, range(4), id="some", marks=pytest.mark.slow),
        pytest.param(NEWEST_VERSION, range(4, 12), id="more", marks=pytest.mark.long),
        pytest.param(NEWEST_VERSION, NEW_SEEDS, id="new", marks=pytest.mark.search),
    ],
)
def test_copies_agree(seeds, version, monkeypatch):
    for seed in seeds:
        compare_with_copies(seed, version, monkeypatch)
