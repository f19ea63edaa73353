"""The parts of `make integrations`, which are also the jobs of the nightly workflow.

On two cores, a part must take less than 20 minutes beside two others. Divide one that takes longer.
"""

from __future__ import annotations

import os
import shlex
import sys
from pathlib import Path
from typing import NamedTuple

from scripts import extras

# The suite `integration`. A test belongs to the part with the longest path that contains it.
PATHS = {
    # The first part with Docker builds the image for the others, so it has only one test.
    "image": ["tests/runbooks/test_docker.py"],
    "kubelet": ["tests/runbooks/test_kubelet.py"],
    "chart-workers": ["tests/runbooks/test_chart_workers.py"],
    "experiments": ["tests/docker/test_experiments.py"],
    "course": ["tests/chaos"],
    "pods": ["tests/docker/test_kubernetes_pods.py"],
    "docker": ["tests/docker"],
    "upgrade-rolling": ["tests/upgrade/test_rolling_upgrade.py"],
    "upgrade": ["tests/upgrade"],
    "fixtures": ["tests/fixtures"],
    "runbooks": ["tests/runbooks"],
    "deploy": ["tests/deploy"],
    "systemd": ["tests/deploy/test_systemd.py"],
    "systems": ["tests/systems"],
    "installations": ["tests/systems/test_installations.py"],
    "windows": ["tests/systems/test_windows.py"],
    "typescript": ["tests/typescript"],
    "browser": ["tests/browser"],
    "benchmarks": ["tests/benchmarks"],
    "celery": ["tests/celery"],
    "celery-options": ["tests/celery/control/test_options.py"],
    "django": ["tests/django"],
    "libraries": ["tests/pydantic_ai", "tests/sqlalchemy"],
    "server": ["tests/gateway", "tests/node"],
    "worker": ["tests/worker"],
    "airflow": ["tests/celery/test_airflow.py"],
    "wagtail": ["tests/django/test_wagtail.py"],
    "packaging": ["tests/test_packaging.py"],
    "release": ["tests/test_release.py"],
    "rest": ["tests", "examples"],
}
# These parts need other environments, or run tests of other suites too.
COMMANDS = {
    "airflow": ["scripts/test-airflow", sys.prefix],
    "wagtail": ["scripts/test-wagtail", sys.prefix],
    "cover": ["make", "--no-print-directory", "cover", f"VENV={sys.prefix}"],
    "python-3.15": ["scripts/test-python", "3.15"],
    # 3.14 is the newest Python for which releases have compiled wheels.
    "python-3.14-compiled": ["scripts/test-python", "3.14", "compiled"],
    "oldest-celery": ["scripts/test-with", sys.prefix, "celery==5.5.0", "tests/celery"],
    "oldest-asgiref": ["scripts/test-with", sys.prefix, "asgiref==3.9.1", "tests/django"],
    **{f"newest-{each}": [sys.executable, "-m", "scripts.extras", each] for each in extras.TESTS},
}
# With 2 shards, `celery` becomes `celery-1` and `celery-2`, and each runs every second test.
# Tests that share a costly fixture need a line in `PATHS` instead: each shard would repeat it.
SHARDS = {
    "kubelet": 3,
    "experiments": 4,
    "course": 3,
    "upgrade": 3,
    "systems": 2,
    "installations": 2,
    "windows": 3,
    "typescript": 3,
    "browser": 3,
    "benchmarks": 3,
    "celery": 2,
    "python-3.15": 4,
    "python-3.14-compiled": 3,
    "oldest-celery": 2,
    "newest-celery": 2,
}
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


def all_parts() -> list[Part]:
    """The parts. The first that fits beside those that are running starts next."""
    flags = shlex.split(os.environ.get("TEST_FLAGS", ""))
    commands = {name: [*pytest_command(name), *flags] for name in PATHS} | COMMANDS
    return [part for name, command in commands.items() for part in shards(name, command)]


def pytest_command(name: str) -> list[str]:
    """The command that runs the tests in `PATHS[name]`, except those of other parts."""
    ignored = [
        f"--ignore={path}"
        for paths in PATHS.values()
        for path in paths
        if any(Path(own) in Path(path).parents for own in PATHS[name])
    ]
    return [sys.executable, "-m", "pytest", "--suite=integration", *PATHS[name], *ignored]


def shards(name: str, command: list[str]) -> list[Part]:
    """The parts that share the tests of *command*. `tests/suites.py` reads their variable."""
    needs = (name in WITH_DOCKER, name in ALONE)
    if (count := SHARDS.get(name)) is None:
        return [Part(name, command, *needs)]
    return [
        Part(f"{name}-{n}", ["env", f"QUORATE_TEST_SHARD={n}/{count}", *command], *needs)
        for n in range(1, count + 1)
    ]
