"""The archive in simulated clusters."""

from dataclasses import replace

import pytest

from quorate.chaos.simulation.plan import draw
from quorate.chaos.simulation.runner import Verdict, simulate

pytestmark = pytest.mark.long


def test_archived_tasks_outlast_faults():
    report = simulate(replace(draw(7, profile="archive"), block_rows=2))

    assert (report.verdict, report.violations) == (Verdict.HELD, ())
    assert report.counters["blocks written"] >= 5
