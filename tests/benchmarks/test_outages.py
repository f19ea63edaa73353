"""The benchmark of outages reports all its metrics. Their values are not checked."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

SCRIPT = Path(__file__).resolve().parents[2] / "benchmarks" / "outages.py"


KEYS = {
    *("failover_median_s", "failover_worst_s", "frozen_leader_s", "frozen_follower_s"),
    *("isolated_leader_s", "livez_s", "restart_s", "idle_cpu_percent", "catch_up_s"),
    "elections_in_10_minutes_of_load",
}


def test_each_outage_is_measured_and_compared_with_its_target():
    command = [sys.executable, str(SCRIPT), "--json", "--quick"]

    done = subprocess.run(command, capture_output=True, text=True, timeout=500, check=False)

    assert done.stdout, done.stderr  # A short run may miss its targets, so any status will do.
    results = json.loads(done.stdout)["results"]
    assert set(results) == KEYS
    assert all(shown["met"] == (shown["value"] <= shown["bar"]) for shown in results.values())
    assert results["catch_up_s"]["entries_missed"] > 0
    assert results["elections_in_10_minutes_of_load"]["per_second"] > 0
