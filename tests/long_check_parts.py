"""The parts of `make integrations` and `make extended`, which are also jobs on GitHub.

On two cores, a part must take less than 20 minutes beside two others. Divide one that takes longer.

Run a part of `make extended` after a change to what it tests:

- `python-*`: the worker, the compiled modules or the compiler;
- `oldest-*` and `newest-*`: a bound of that library or extra, or its use;
- `windows` and `macos`: processes, signals or `quorate/base/system`;
- `kubelet`, `chart-workers` and `pods`: `deploy/` or its runbooks;
- `airflow` and `wagtail`: the integration of Celery or of Django;
- `course` and `experiments`: `chaos/` or the course;
- `cover`: the state machine;
- `benchmarks`, `release` and `rest`: `benchmarks/`, the release scripts or this list.
"""

from __future__ import annotations

import os
import shlex
import sys
from pathlib import Path
from typing import NamedTuple

from scripts import extras

# These share the engine's images and fixed ports, so only one of them runs at a time. And
# Chromium drops its requests whenever the engine adds or removes a network.
WITH_DOCKER = {
    "image",
    "kubelet",
    "chart-workers",
    "experiments",
    "pods",
    "docker",
    "newest-chaos",
    "browser",
}
# No other part runs beside these. The experiments judge how fast up to five nodes react, and
# `cover` keeps two cores busy.
ALONE = {"experiments", "cover"}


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
    """The tests of some suites, divided into parts."""

    suites: str
    # A test belongs to the part with the longest path that contains it.
    paths: dict[str, list[str]]
    # These parts need other environments, or run tests of other suites.
    commands: dict[str, list[str]]
    # With 2 shards, `celery` becomes `celery-1` and `celery-2`, and each runs every second test.
    # Tests that share a costly fixture need a line in `paths` instead: each shard would repeat it.
    shards: dict[str, int]

    def parts(self) -> list[Part]:
        """The parts. The first that fits beside those that are running starts next."""
        flags = shlex.split(os.environ.get("TEST_FLAGS", ""))
        names = (name for name in self.paths if name not in self.commands)
        commands = self.commands | {name: [*self.pytest_command(name), *flags] for name in names}
        return [part for name, command in commands.items() for part in self._shards(name, command)]

    def pytest_command(self, name: str) -> list[str]:
        """The command that runs the tests in `paths[name]`, except those of other parts."""
        own = self.paths[name]
        ignored = [
            f"--ignore={path}"
            for paths in self.paths.values()
            for path in paths
            if any(Path(each) in Path(path).parents for each in own)
        ]
        return [sys.executable, "-m", "pytest", f"--suite={self.suites}", *own, *ignored]

    def _shards(self, name: str, command: list[str]) -> list[Part]:
        """The parts that share the tests of *command*. `tests/suites.py` reads their variable."""
        needs = (name in WITH_DOCKER, name in ALONE)
        if (count := self.shards.get(name)) is None:
            return [Part(name, command, *needs)]
        return [
            Part(f"{name}-{n}", ["env", f"QUORATE_TEST_SHARD={n}/{count}", *command], *needs)
            for n in range(1, count + 1)
        ]


INTEGRATIONS = Check(
    suites="faults,integration",
    paths={
        # The first part with Docker builds the image for the others, so it has only one test.
        "image": ["tests/runbooks/test_docker.py"],
        "docker": ["tests/docker"],
        "browser": ["tests/browser"],
        "experiments": ["tests/docker/test_experiments.py"],
        "crash": ["tests/crash"],
        "upgrade": ["tests/upgrade", "tests/fixtures"],
        "celery": ["tests/celery"],
        "typescript": ["tests/typescript"],
        "generated-clients": ["tests/generated_clients"],
        "worker": ["tests/worker"],
        "runbooks": ["tests/runbooks"],
        "rest": ["tests", "examples"],
        "node": ["tests/node", "tests/cli"],
        "gateway": ["tests/gateway"],
        "chaos": ["tests/chaos"],
        "libraries": ["tests/pydantic_ai", "tests/sqlalchemy"],
        "django": ["tests/django"],
        "deploy": ["tests/deploy"],
        "celery-options": ["tests/celery/control/test_options.py"],
    },
    commands={"wheel": ["scripts/test-python", sys.executable, "compiled"]},
    shards={"browser": 3, "upgrade": 2, "celery": 2, "typescript": 2, "rest": 2},
)
EXTENDED = Check(
    suites="extended",
    paths={
        "kubelet": ["tests/runbooks/test_kubelet.py"],
        "chart-workers": ["tests/runbooks/test_chart_workers.py"],
        "pods": ["tests/docker/test_kubernetes_pods.py"],
        "experiments": ["tests/docker/test_experiments.py"],
        "course": ["tests/chaos"],
        "windows": ["tests/systems/test_windows.py"],
        "macos": ["tests/systems/test_macos.py"],
        "oldest-dependencies": ["tests/systems/test_installations.py"],
        "benchmarks": ["tests/benchmarks"],
        "airflow": ["tests/celery/test_airflow.py"],
        "wagtail": ["tests/django/test_wagtail.py"],
        "release": ["tests/test_release.py"],
        "rest": ["tests", "examples"],
    },
    commands={
        "airflow": ["scripts/test-airflow", sys.prefix],
        "wagtail": ["scripts/test-wagtail", sys.prefix],
        "cover": ["make", "--no-print-directory", "cover", f"VENV={sys.prefix}"],
        "python-3.15": ["scripts/test-python", "3.15"],
        # 3.14 is the newest Python for which releases have compiled wheels.
        "python-3.14-wheel": ["scripts/test-python", "3.14", "compiled"],
        "oldest-celery": ["scripts/test-with", sys.prefix, "celery==5.5.0", "tests/celery"],
        "oldest-asgiref": ["scripts/test-with", sys.prefix, "asgiref==3.9.1", "tests/django"],
        **{
            f"newest-{each}": [sys.executable, "-m", "scripts.extras", each]
            for each in extras.TESTS
        },
    },
    shards={
        "kubelet": 3,
        "experiments": 4,
        "course": 3,
        "windows": 3,
        "benchmarks": 3,
        "python-3.15": 3,
        "oldest-celery": 2,
        "newest-celery": 2,
    },
)
CHECKS = {"integrations": INTEGRATIONS, "extended": EXTENDED}
