"""One write and one whole task need at most 3% more Python calls than `recorded.txt` has.

Timings cannot see a loss of a few percent. These counts are the same on each host and Python.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter, defaultdict
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

PROGRAM = "tests.call_counts.counting"
RECORDED = Path(__file__).with_name("recorded.txt")
RISE_MAX = 0.03  # Smaller rises are recorded only at a release, so they add up until then.
FALL_MAX = 0.05  # A larger gain must be recorded, or later changes could use it up unnoticed.
SHOWN_MAX = 25


def by_role(lines):
    counts = defaultdict(Counter)
    for line in lines.splitlines():
        scenario, role, function, calls = line.split()
        counts[f"{scenario}, {role}"][function] = int(calls)
    return counts


def complaints(recorded, counted):
    """A line for each role that is out of its bounds, and then its functions that changed most."""
    before, after = by_role(recorded), by_role(counted)
    for role in sorted(before.keys() | after.keys()):
        old, new = before[role], after[role]
        if (1 - FALL_MAX) * old.total() <= new.total() <= (1 + RISE_MAX) * old.total():
            continue
        verb = "rose" if new.total() > old.total() else "fell"
        yield f"{role}: the calls {verb} from {old.total()} to {new.total()}"
        changes = {
            name: new[name] - old[name] for name in sorted(old | new) if new[name] != old[name]
        }
        for name in sorted(changes, key=lambda name: -abs(changes[name]))[:SHOWN_MAX]:
            yield f"  {changes[name]:+} {name}"


@pytest.mark.long
def test_the_calls_for_a_write_and_for_a_task_stay_near_the_recorded_ones():
    # A new process has no hooks or settings that other tests have left.
    environment = {k: v for k, v in os.environ.items() if not k.startswith(("QUORATE_", "OTEL_"))}
    counted = subprocess.check_output(
        [sys.executable, "-m", PROGRAM], cwd=Path(__file__).parents[2], env=environment, text=True
    )

    found = "\n".join(complaints(RECORDED.read_text(), counted))

    assert not found, f"{found}\nIf this is intended, run: python -m {PROGRAM} --record"


@pytest.mark.parametrize(
    ("counted", "expected"),
    [
        ("write leader a 95", []),
        ("write leader b 103", []),
        ("write leader a 94", ["write, leader: the calls fell from 100 to 94", "  -6 a"]),
        (
            "write leader a 99\nwrite leader b 5",
            ["write, leader: the calls rose from 100 to 104", "  +5 b", "  -1 a"],
        ),
    ],
)
def test_a_large_rise_or_fall_is_reported_with_its_functions(counted, expected):
    assert list(complaints("write leader a 100", counted)) == expected
