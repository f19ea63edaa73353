"""The checks, and the parts into which they are divided. `tests/checks.py` runs them.

A part is one process, so that no test is collected twice. On two cores, a part of the long check
must take less than 20 minutes beside the others. Divide one that takes longer.
"""

from __future__ import annotations

import os
import shlex
import sys
from pathlib import Path
from typing import NamedTuple

from tests.suites import suites_in

ROOT = Path(__file__).parents[1]
# A test belongs to the part with the longest path that contains it, so a new file needs no entry.
# The parts start in this order. The longest come first, so that all end at about the same time.
PATHS = {
    "kubelet": ["tests/runbooks/test_kubelet.py", "tests/runbooks/test_chart_workers.py"],
    # The first part with Docker builds the image for the others.
    "docker": ["tests/docker", "tests/runbooks/test_docker.py"],
    "browser": ["tests/browser"],
    "planted-bugs": ["tests/chaos/simulation/test_planted_bugs.py"],
    "state-machine": ["tests/cluster/state_machine"],
    "gateway": ["tests/gateway"],
    "rest": ["tests", "examples"],
    "access": ["tests/gateway/access"],
    "steps": ["tests/worker/steps"],
    "worker": ["tests/worker"],
    "upgrade": ["tests/upgrade", "tests/fixtures"],
    "node": ["tests/node", "tests/cli"],
    "cluster": ["tests/cluster"],
    "manual": ["tests/manual", "tests/testing"],
    "typescript": ["tests/typescript", "tests/generated_clients"],
    "simulation": ["tests/chaos/simulation"],
    "chaos": ["tests/chaos"],
    "celery": ["tests/celery"],
    "django": ["tests/django", "tests/sqlalchemy"],
    "crash": ["tests/crash"],
    "deploy": ["tests/deploy", "tests/runbooks"],
    "agents": ["tests/pydantic_ai"],
    "benchmarks": ["tests/benchmarks"],
    "installations": ["tests/systems"],
    "windows": ["tests/systems/test_windows.py"],
    "macos": ["tests/systems/test_macos.py"],
    "airflow": ["tests/celery/test_airflow.py"],
    "wagtail": ["tests/django/test_wagtail.py"],
    "experiments": ["tests/docker/test_experiments.py"],
}
# These share the engine's images and fixed ports, so only one of them runs at a time. And
# Chromium drops its requests whenever the engine adds or removes a network.
WITH_DOCKER = {"kubelet", "docker", "experiments", "browser"}
# No other part runs beside the experiments, which judge how fast up to five nodes react.
ALONE = {"experiments"}


class Part(NamedTuple):
    """A command that exits with 0 if its tests pass."""

    name: str
    command: list[str]
    uses_docker: bool = False
    runs_alone: bool = False

    def fits_beside(self, other: Part) -> bool:
        """Whether both may run at the same time."""
        return not (self.runs_alone or other.runs_alone or (self.uses_docker and other.uses_docker))


class Check(NamedTuple):
    """The tests of some suites, and further commands."""

    suites: str
    # These parts need other environments, or are no tests. One may replace a part of `PATHS`.
    commands: dict[str, list[str]]

    def parts(self) -> list[Part]:
        """The parts. The first that fits beside those that are running starts next."""
        flags = shlex.split(os.environ.get("TEST_FLAGS", ""))
        names = (name for name in PATHS if name not in self.commands and self.files(name))
        commands = self.commands | {name: [*self.pytest_command(name), *flags] for name in names}
        return [
            Part(name, each, name in WITH_DOCKER, name in ALONE) for name, each in commands.items()
        ]

    def files(self, name: str) -> list[Path]:
        """The files of the part *name* that have tests of this check."""
        own, others = (_test_files(paths) for paths in (PATHS[name], _of_other_parts(name)))
        return [file for file in own - others if suites_in(file) & set(self.suites.split(","))]

    def pytest_command(self, name: str) -> list[str]:
        """The command that runs this check's tests of the part *name*."""
        options = [
            f"--suite={self.suites}",
            *(f"--ignore={each}" for each in _of_other_parts(name)),
        ]
        files = self.files(name)
        own = (path for path in PATHS[name] if any(f.is_relative_to(ROOT / path) for f in files))
        return [sys.executable, "-m", "pytest", "--quiet", *options, *own]


def _of_other_parts(name: str) -> list[str]:
    """The paths below those of the part *name* that belong to other parts."""
    own = set(map(Path, PATHS[name]))
    return [path for paths in PATHS.values() for path in paths if own & set(Path(path).parents)]


def _test_files(paths: list[str]) -> set[Path]:
    found = (ROOT / path for path in paths)
    return {
        file for path in found for file in (path.rglob("test_*.py") if path.is_dir() else [path])
    }


def _make(*words: str) -> list[str]:
    return ["make", "--no-print-directory", f"VENV={sys.prefix}", *words]


def _with(requirement: str, *tests: str) -> list[str]:
    return ["scripts/test-with", sys.prefix, requirement, "--quiet", *tests]


# The compiled modules must give what the releases recorded. The C compiler's optimizer would double
# the time, so only the long check uses it.
COMPILED = [
    *("env", "MYPYC_OPT_LEVEL=0", "scripts/test-python", sys.executable, "compiled"),
    *(
        "--quiet",
        "--suite=quick,slow",
        "tests/scenarios",
    ),
    *(f"tests/fixtures/test_{name}.py" for name in ("fixtures", "recordings", "backups")),
    "tests/cluster/test_codec.py",
    "tests/cluster/test_compiled.py",
    "tests/cluster/state_machine/test_queries.py",
    "tests/cluster/state_machine/operations/test_pacing.py",
    "tests/cluster/state_machine/test_replay.py::test_a_replay_leaves_no_bytes_behind",
    "tests/cluster/state_machine/test_replay.py::test_the_same_log_gives_the_same_bytes_elsewhere",
    *(f"tests/worker/session/test_{name}.py" for name in ("lease_board", "prefetch", "session")),
]
CHECKS = {
    "quick": Check("quick", {}),
    "slow": Check(
        "slow",
        {
            "compiled": COMPILED,
            "lint": _make("check"),
            "site": _make("docs"),
            "demo": _make("demo", "DEMO_FLAGS=--exit"),
        },
    ),
    "long": Check(
        "long,faults",
        {
            "cover": ["scripts/test-coverage", sys.prefix],
            # 3.14 is the newest Python for which releases have compiled wheels.
            "python-3.14-wheel": ["scripts/test-python", "3.14", "compiled"],
            "python-3.15": ["scripts/test-python", "3.15"],
            "airflow": ["scripts/test-airflow", sys.prefix],
            "wagtail": ["scripts/test-wagtail", sys.prefix],
            "oldest-celery": _with("celery==5.5.0", "--suite=slow", "tests/celery"),
            "oldest-asgiref": _with("asgiref==3.9.1", "--suite=slow", "tests/django"),
            "newest": [sys.executable, "-m", "scripts.extras"],
        },
    ),
    "systems": Check("systems", {}),
}
