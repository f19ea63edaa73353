"""The memory benchmark runs its load on both clusters. A short run shows no levelling off."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

SCRIPT = Path(__file__).resolve().parents[2] / "benchmarks" / "memory.py"


def test_all_tasks_finish_within_the_memory_of_the_manual() -> None:
    command = [sys.executable, str(SCRIPT), "--json", "--quick"]

    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)

    assert done.returncode in {0, 1}, done.stderr
    results = json.loads(done.stdout)["results"]
    assert len(results) == 6
    assert all(shown["met"] for key, shown in results.items() if not key.endswith("growth"))
