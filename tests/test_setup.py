"""First-time setup: `make` is quick, and says clearly what is missing on the host."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from importlib.metadata import requires, version
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.copies import copy_sources

ROOT = Path(__file__).resolve().parent.parent

FAKE_PYTHON = """#!/bin/sh
# Answers as a Python {version} would, as far as the set-up asks.
case "$2" in
    *ensurepip*) exit 1 ;;
    *'(3, 11)'*) exit {is_too_old} ;;
    *version_info*) echo {version} ;;
esac
"""


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """The files that the setup reads, without an environment."""
    for name in ("Makefile", "pyproject.toml"):
        shutil.copy(ROOT / name, tmp_path)
    for name in ("scripts", ".ci"):
        copy_sources(ROOT / name, tmp_path / name)
    return tmp_path


def make(checkout: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    # A `make` that runs this test sets variables for its children, which must not apply here.
    environment = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("MAKE") and name not in {"MFLAGS", "VENV", "PYTHON"}
    }
    return subprocess.run(
        ["make", *arguments],
        cwd=checkout,
        env=environment,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )


def fake_python(folder: Path, name: str, version: str) -> Path:
    """A fake Python of some version, without ensurepip."""
    folder.mkdir(exist_ok=True)
    is_too_old = int(tuple(map(int, version.split("."))) < (3, 11))
    python = folder / name
    python.write_text(FAKE_PYTHON.format(version=version, is_too_old=is_too_old))
    python.chmod(0o755)
    return python


def sentences(done: subprocess.CompletedProcess[str]) -> list[str]:
    """The output, without make's own line about the failed target."""
    lines = (done.stdout + done.stderr).splitlines()
    return [line for line in lines if not line.startswith("make: ***")]


@pytest.mark.parametrize("target", ["demo", "test", "check", "bench"])
def test_a_python_that_is_too_old_is_one_sentence(checkout: Path, target: str) -> None:
    old = fake_python(checkout / "fakes", "python3.10", "3.10.13")
    done = make(checkout, target, f"PYTHON={old}")

    assert done.returncode != 0
    assert sentences(done) == [
        (
            f"Quorate needs Python 3.11 or newer, but '{old}' is Python 3.10.13:"
            " install a newer one or name it with PYTHON=/path/to/python3.11."
        )
    ]


def test_a_python_that_is_too_old_is_refused_though_an_environment_stands(checkout: Path) -> None:
    (checkout / ".venv").mkdir()
    (checkout / ".venv" / ".for-use").touch()
    old = fake_python(checkout / "fakes", "python3.10", "3.10.13")

    assert "Quorate needs Python 3.11" in make(checkout, "demo", f"PYTHON={old}").stderr


def test_a_missing_python3_venv_is_one_sentence(checkout: Path) -> None:
    bare = fake_python(checkout / "fakes", "python3", "3.11.2")
    done = make(checkout, "demo", f"PYTHON={bare}")

    assert done.returncode != 0
    assert sentences(done) == [
        (
            "Python 3.11.2 cannot create virtual environments:"
            " run 'apt-get install python3-venv' and try again."
        )
    ]


def test_no_python_at_all_is_one_sentence(checkout: Path) -> None:
    done = make(checkout, "demo", "PYTHON=/nowhere/python3")

    assert done.returncode != 0
    (sentence,) = sentences(done)
    assert sentence.startswith("Quorate needs Python 3.11 or newer, but '/nowhere/python3' cannot")


def test_a_newer_python_on_the_path_is_found_by_itself(checkout: Path) -> None:
    fakes = checkout / "fakes"
    fake_python(fakes, "python3", "3.10.13")
    (fakes / "python3.12").symlink_to(sys.executable)
    done = subprocess.run(
        [checkout / "scripts" / "find-python"],
        env={"PATH": f"{fakes}:/bin"},
        capture_output=True,
        text=True,
        check=False,
    )

    assert (done.returncode, done.stdout) == (0, "python3.12\n")


def test_a_second_make_does_nothing(checkout: Path) -> None:
    (checkout / ".venv").mkdir()
    (checkout / ".venv" / ".for-use").touch()

    done = make(checkout, "--question", ".venv/.for-use")

    assert done.returncode == 0


def test_new_dependencies_are_installed(checkout: Path) -> None:
    (checkout / ".venv").mkdir()
    (checkout / ".venv" / ".for-use").touch()
    stamp = (checkout / ".venv" / ".for-use").stat()
    os.utime(checkout / "pyproject.toml", (stamp.st_atime + 10, stamp.st_mtime + 10))

    assert make(checkout, "--question", ".venv/.for-use").returncode == 1


@pytest.mark.scan
def test_the_lock_file_pins_all_that_the_checks_install() -> None:
    lines = (ROOT / ".ci/requirements.txt").read_text().splitlines()
    pins = [Requirement(line) for line in lines if not line.startswith("#")]
    pinned = {pin.name: pin.specifier for pin in pins if not pin.marker or pin.marker.evaluate()}

    installed = {name: version(name) for name, _ in needed("quorate", "dev") if name != "quorate"}

    unlike = {name: have for name, have in installed.items() if have not in pinned.get(name, ())}
    assert unlike == {}, "run `make lock`, and then `make check` again"


def needed(name: str, extra: str) -> set[tuple[str, str]]:
    """The packages, with their extras, that an installed package needs, also through others."""
    found, waiting = set(), {(name, extra)}
    while waiting:
        found.add(current := waiting.pop())
        for each in map(Requirement, requires(current[0]) or ()):
            if not each.marker or each.marker.evaluate({"extra": current[1]}):
                waiting |= {(canonicalize_name(each.name), e) for e in ("", *each.extras)} - found
    return found


def test_help_names_every_target() -> None:
    done = make(ROOT, "help")

    for target in ("demo", "test", "check", "bench", "clean", "help"):
        assert f"make {target} " in done.stdout
