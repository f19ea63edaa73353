"""Tests each extra with the versions that pip gives a user today.

Usage: python -m scripts.extras [EXTRA...]. The development environment has the versions of the lock
file, and stays as it is. An extra that gets the same versions needs no further test.
"""

from __future__ import annotations

import subprocess
import sys
import sysconfig
import tempfile
from importlib.metadata import distributions
from pathlib import Path

from packaging.utils import canonicalize_name
from packaging.version import Version

ROOT = Path(__file__).parents[1]
TESTS = {
    "age": ["tests/node/backup_storage/test_age.py"],
    "celery": ["tests/celery"],
    "chaos": ["tests/chaos/targets/test_docker_engine.py", "tests/docker/test_links.py"],
    "django": ["tests/django"],
    "encryption": ["tests/encryption"],
    "oidc": ["tests/gateway/access/test_signed_tokens.py"],
    "pydantic-ai": ["tests/pydantic_ai"],
    "s3": ["tests/node/backup_storage", "--ignore=tests/node/backup_storage/test_age.py"],
    "sentry": ["tests/test_sentry.py"],
    "sqlalchemy": ["tests/sqlalchemy"],
    "tracing": ["tests/tracing"],
}
NOT_FOR_USERS = {"dev", "peers"}
SAME = "not tested again, because it gets the versions of the development environment"
DEVELOPMENT = sysconfig.get_path("purelib")


def main(extras: list[str]) -> int:
    """Returns the exit status. Differences between the versions are only reported."""
    if unknown := [each for each in extras if each not in TESTS]:
        sys.exit(f"unknown extra {unknown[0]!r}; choose from {', '.join(TESTS)}")
    outcomes = {extra: _try(extra) for extra in extras or TESTS}
    sys.stdout.write("\nWith the newest versions:\n")
    for extra, (outcome, differences) in outcomes.items():
        sys.stdout.write(f"  {extra}: {outcome}\n")
        sys.stdout.writelines(f"    {line}\n" for line in differences)
    return any(outcome not in {"passed", SAME} for outcome, _ in outcomes.values())


def _try(extra: str) -> tuple[str, list[str]]:
    """The outcome of the extra's tests, and where the development environment differs."""
    with tempfile.TemporaryDirectory() as venv:
        if not _succeeds("scripts/make-venv", venv, f".[{extra}]", sys.executable):
            return "cannot be installed", []
        packages = sysconfig.get_path("purelib", "venv", {"base": venv})
        if not (differences := _differences(_versions(DEVELOPMENT), _versions(packages))):
            return SAME, []
        # The tests' own libraries come last. Unlike PYTHONPATH, this holds in every subprocess.
        Path(packages, "tests.pth").write_text(DEVELOPMENT)
        pytest = (f"{venv}/bin/python", "-m", "pytest", "-p", "no:cacheprovider", "--quiet")
        tests = ("--suite=quick,slow", *TESTS[extra])
        return "passed" if _succeeds(*pytest, *tests) else "FAILED", differences


def _succeeds(*command: str) -> bool:
    process = subprocess.Popen(command, cwd=ROOT)  # noqa: S603 - These are our own programs.
    try:
        return process.wait() == 0
    finally:
        process.wait()  # After Ctrl-C, the tests must still remove their containers.


def _versions(directory: str) -> dict[str, Version]:
    found = distributions(path=[directory])
    return {canonicalize_name(each.name): Version(each.version) for each in found}


def _differences(development: dict[str, Version], newest: dict[str, Version]) -> list[str]:
    return [
        f"users get {name} {version}, the development environment has {development[name]}"
        for name, version in sorted(newest.items())
        if name != "pip" and development.get(name, version) != version
    ]


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
