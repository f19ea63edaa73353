"""The benchmarks that compare Quorate with other systems and versions. No speed is checked."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks import postgres
from benchmarks.comparison import report
from tests.conditions import only_if

BENCHMARKS = Path(__file__).resolve().parents[2] / "benchmarks"
on_linux = only_if(sys.platform == "linux")  # These benchmarks read /proc.


def run(program: str, *options: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(BENCHMARKS / program), *options]
    return subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)


def test_targets_compare_the_medians_of_the_systems_that_were_measured() -> None:
    rounds = {
        "quorate": {
            "drain": [{"value": 100}, {"value": 900}, {"value": 700}],
            "single": [{"value": 3}],
        },
        "rabbitmq": {"drain": [{"value": 200}], "single": [{"value": 4}]},
    }

    targets = report.summarize(rounds)["targets"]

    assert [(target["value"], target["met"]) for target in targets] == [(3.5, True), (0.75, False)]


@on_linux
def test_every_column_of_quorate_is_measured_although_another_system_fails(tmp_path: Path) -> None:
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/quorate").touch()
    options = "--systems", "quorate", "--installed", sys.prefix, "--released", str(tmp_path)

    done = run("peers.py", "--quick", *options)

    assert done.stderr.endswith("failed: released\n"), done.stderr
    name, *cells = done.stdout.splitlines()[2].strip("| ").split(" | ")
    assert name.endswith("interpreted, `def`, `BlockingClient`")
    assert len(cells) == len(report.PROMISES) + len(report.COLUMNS)
    assert "-" not in cells


def test_an_environment_without_quorate_is_refused(tmp_path: Path) -> None:
    done = run("peers.py", "--installed", str(tmp_path))

    assert done.returncode == 2
    assert f"--installed: {tmp_path} has no bin/quorate" in done.stderr


def test_every_column_of_the_workflows_is_measured_beside_the_release() -> None:
    done = run("workflows.py", "--quick", "--systems", "quorate", "--released", sys.prefix)

    assert done.stdout, done.stderr
    assert len(json.loads(done.stdout.splitlines()[-1])) == 4


@on_linux
def test_every_figure_of_large_workflows_is_measured() -> None:
    done = run("large_workflows.py", "--quick", "--json")

    assert done.stdout, done.stderr
    assert len(json.loads(done.stdout)["results"]) == 11


def test_two_workers_are_compared_with_one() -> None:
    done = run("worker_processes.py", "--quick", "--json")

    assert done.stdout, done.stderr
    assert list(json.loads(done.stdout)["results"]) == ["two_workers_speedup"]


def test_the_cost_of_a_long_agent_is_measured() -> None:
    done = run("agents.py", "--quick", "--json")

    assert done.stdout, done.stderr
    assert len(json.loads(done.stdout)["results"]) == 1


def test_every_figure_of_a_check_is_measured() -> None:
    done = run("checking.py", "--quick", "--json")

    assert done.stdout, done.stderr
    assert len(json.loads(done.stdout)["results"]) == 3


def test_every_conversion_of_typed_values_is_compared_with_the_release() -> None:
    done = run("typed_arguments.py", "--released", sys.prefix, "--rounds", "1")

    assert done.stdout, done.stderr
    assert len(json.loads(done.stdout)) == 6


def test_celery_is_measured() -> None:
    done = run("celery_brokers.py", "--systems", "quorate", "--rounds", "1", "--tasks", "20")

    assert done.stdout.count("| quorate |") == 2, done.stderr


@pytest.mark.skipif(not shutil.which("redis-server"), reason="needs redis-server")
def test_the_calls_of_celery_are_measured() -> None:
    done = run("celery_calls.py", "--rounds", "1")

    assert "| revoke |" in done.stdout, done.stderr


@pytest.mark.skipif(
    not (shutil.which("redis-server") and postgres.programs()), reason="needs Redis and PostgreSQL"
)
def test_real_work_is_measured() -> None:
    """The program prints nothing if a system does not reuse its connections like the others."""
    options = "--systems", "quorate", "dramatiq", "celery", "loop", "--workloads", "django"

    done = run("real_tasks.py", "--quick", "--json", *options)

    assert done.stdout, done.stderr
    summary = json.loads(done.stdout)
    assert [len(workloads) for workloads in summary["medians"].values()] == [1] * 4
    assert sum(each["target"] is not None for each in summary["ratios"]) == 1


@on_linux
def test_many_types_are_compared_with_one() -> None:
    done = run("unusual_loads.py", "--only", "types", "--rounds", "1")

    assert done.stdout, done.stderr
    assert json.loads(done.stdout)["types_cpu_ratio"]["value"] > 0
