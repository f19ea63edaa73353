"""`make search` stops on time, leaves no process, and keeps failures for replay."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.chaos.simulation.campaign import RunSettings
from quorate.chaos.simulation.plan import Plan
from tests.search import WORKLOADS

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[1]
# A search whose first job is the given shell script. The next job ends the search.
PROGRAM = """
import os, sys
from tests.search import Job, Kind, main
jobs = [
    Job("first", ("sh", "-c", sys.argv.pop()), {"QUORATE_TEST_SEED": "7"}),
    Job("last", ("sh", "-c", f"kill {os.getpid()}; exec sleep 600")),
]
sys.exit(main({"scripted": Kind(1, lambda _dice: iter(jobs))}))
"""


def search(directory, script, *, minutes=5):
    options = ["--minutes", str(minutes), "--keep-in", directory]
    command = [sys.executable, "-c", PROGRAM, *options, script]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


def test_a_job_that_passes_is_not_kept(tmp_path):
    done = search(tmp_path, "true")

    assert (done.returncode, list(tmp_path.glob("*/1-*"))) == (0, [])


def test_a_failure_is_kept_with_a_script_that_repeats_it(tmp_path):
    done = search(tmp_path, 'echo "seed is $QUORATE_TEST_SEED"; exit 3')

    [script] = tmp_path.glob("*/*/replay")
    again = subprocess.run([script], capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert str(script) in done.stdout
    assert script.with_name("output.log").read_text() == "seed is 7\n"
    assert (again.returncode, again.stdout) == (3, "seed is 7\n")


def test_a_simulated_run_that_broke_is_kept_as_its_plan(tmp_path):
    search(tmp_path, "echo 'seed 12: broken'; exit 1")

    [plan] = tmp_path.glob("*/*/seed-12.json")
    drawn = RunSettings(workloads=WORKLOADS).plan(12)
    assert Plan.from_json(json.loads(plan.read_text())) == drawn
    command = f"chaos replay 12 --plan {plan} --workloads {WORKLOADS}"
    assert command in plan.with_name("replay").read_text()


def test_a_job_that_does_not_end_is_stopped_with_all_that_it_started(tmp_path):
    script = f"trap '' INT; setsid sleep 600 & echo $! > {tmp_path}/pid; sleep 600"

    done = search(tmp_path, script, minutes=0.04)

    assert done.returncode == 0
    assert "1 interrupted" in done.stdout
    with pytest.raises(ProcessLookupError):
        os.kill(int((tmp_path / "pid").read_text()), 0)


@pytest.mark.parametrize("minutes", ["0", "nan"])
def test_a_time_that_makes_no_sense_is_refused(tmp_path, minutes):
    assert f"above 0, not {minutes}" in search(tmp_path, "true", minutes=minutes).stderr
