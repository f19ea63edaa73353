"""The benchmark of outages reports all its metrics. Their values are not checked."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

SCRIPT = Path(__file__).resolve().parents[2] / "benchmarks" / "outages.py"


def run(*keys):
    """Measure *keys* in the benchmark's quick mode."""
    command = [sys.executable, str(SCRIPT), "--json", "--quick", "--only", *keys]
    return subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)


def results_of(*keys):
    done = run(*keys)
    assert done.stdout, done.stderr  # A short run may miss its targets, so any status will do.
    return json.loads(done.stdout)["results"]


@pytest.mark.parametrize(
    "keys",
    [
        pytest.param(("failover_median_s", "failover_worst_s"), marks=pytest.mark.slow),
        ("frozen_leader_s",),
        ("frozen_follower_s",),
        ("isolated_leader_s",),
        ("livez_s", "restart_s"),
        ("idle_cpu_percent",),
    ],
    ids=lambda keys: keys[0],
)
def test_each_result_is_compared_with_its_target(keys):
    results = results_of(*keys)

    assert set(results) == set(keys)
    assert all(shown["met"] == (shown["value"] <= shown["bar"]) for shown in results.values())


def test_the_follower_has_entries_to_catch_up_with():
    assert results_of("catch_up_s")["catch_up_s"]["entries_missed"] > 0


def test_elections_are_counted_under_load():
    (shown,) = results_of("elections_in_10_minutes_of_load").values()

    assert shown["per_second"] > 0


def test_an_unknown_key_is_refused():
    assert run("speed").returncode == 2
