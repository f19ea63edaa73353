"""Measure tasks end to end on a real cluster, from the client's submission to the result.

    python benchmarks/tasks.py --json
    python benchmarks/tasks.py --only submit_sdk_64_per_second start_p50_ms

README.md in this directory explains each key of the output. The program prints JSON to stdout. Its
exit status is 0 if all measured targets are met, otherwise 1.
"""

from __future__ import annotations

import sys

from benchmarks import program
from benchmarks.task_cluster.measures import MEASUREMENTS, QUICK, TaskEffort

if __name__ == "__main__":
    sys.exit(program.main(__doc__, MEASUREMENTS, full=TaskEffort(), quick=QUICK))
