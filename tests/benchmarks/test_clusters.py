"""The benchmarks that run whole clusters report all their metrics. The values are not checked."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks import s3_server

ROOT = Path(__file__).resolve().parents[2]


@pytest.mark.parametrize(
    ("arguments", "keys"),
    [
        (
            ("flow_control.py", "--tasks", "1000", "--rounds", "1"),
            {"flow_control_cpu_ratio"},
        ),
        (
            # This installation stands in for the release, which a shallow clone lacks.
            ("payloads.py", "--released", sys.prefix, "--rounds", "1", "--only", "task_json_10kb"),
            {"task_json_10kb"},
        ),
        (
            ("real_use.py", "--rounds=1", "--tasks=64", "--only", "features", "trips"),
            {f"features_{way}_{size}" for way in ("callers", "drain") for size in ("100b", "1kb")}
            | {"submission_trips", "slot_trips"},
        ),
        (
            ("scaling.py", "--rounds", "1", "--only", "own_tags_read", "heartbeat"),
            {"own_tags_read", "heartbeat_entries_per_s"},
        ),
        (
            ("schedules.py", "--schedules", "100", "--due", "20"),
            {"schedules_all_run_s", "schedules_step_ms"},
        ),
    ],
)
def test_every_key_is_measured(arguments: tuple[str, ...], keys: set[str]) -> None:
    program, *options = arguments
    done = subprocess.run(
        [sys.executable, str(ROOT / "benchmarks" / program), *options],
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )

    assert done.returncode in {0, 1}, done.stderr  # A short run may miss its speed targets.
    results = json.loads(done.stdout)
    assert set(results) == keys
    assert all(result["bar"] > 0 for result in results.values())


@pytest.mark.skipif(s3_server.program("weed") is None, reason="SeaweedFS is not installed")
def test_backups_that_are_cut_off_leave_the_older_ones_in_s3_alone() -> None:
    command = sys.executable, "-m", "benchmarks.s3_backups", "--gigabytes=0.2"

    done = subprocess.run(command, cwd=ROOT, capture_output=True, timeout=500, check=False)

    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout)["backups_changed_by_cuts"]["value"] == 0


def test_a_small_backlog_survives_every_phase() -> None:
    options = "--gigabytes=0.02", "--node-mib=1024", "--idle-seconds=0"
    command = sys.executable, "-m", "benchmarks.backlog", *options

    done = subprocess.run(command, cwd=ROOT, capture_output=True, timeout=300, check=False)

    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout)["tasks_lost"]["of"] > 200
