"""Plans that once violated an invariant, shrunk to the fewest faults; they must pass now."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from quorate.chaos.simulation.plan import Plan
from quorate.chaos.simulation.runner import simulate

PLANS = [
    pytest.param(file, marks=pytest.mark.long if file.parent.name == "long" else ())
    for file in sorted((Path(__file__).parent / "plans").rglob("*.json"))
]


@pytest.mark.parametrize("file", PLANS, ids=lambda file: file.stem)
def test_what_once_broke_holds(file: Path) -> None:
    report = simulate(Plan.from_json(json.loads(file.read_text())))

    assert not report.violations
