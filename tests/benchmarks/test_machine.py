"""The state machine benchmark reports all its metrics. Their values are not checked."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
KEYS = {
    "flow_control_ratio",
    "flow_control_pause_ms",
    "options_validation_ratio",
    "options_ratio",
    "apply_us_per_task",
    "apply_growth",
    "bytes_per_task",
    "accounted_error",
    "longest_pause_ms",
    "snapshot_s",
    "load_s",
}


def test_every_key_is_measured() -> None:
    done = subprocess.run(
        [sys.executable, str(ROOT / "benchmarks" / "machine.py"), "--json", "--quick"],
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )

    assert done.returncode in {0, 1}, done.stderr  # A short run may miss its speed targets.
    assert done.stdout, done.stderr
    results = json.loads(done.stdout)["results"]["machine"]
    assert set(results) == KEYS
    assert all(result["value"] > 0 for result in results.values())
