"""The choice between the sources and the compiled modules. Both pass the same tests."""

from __future__ import annotations

import os
import subprocess
import sys
from importlib.machinery import EXTENSION_SUFFIXES
from inspect import isfunction
from pathlib import Path

import pytest

from quorate.base import compiled
from quorate.cluster.state_machine.machine import StateMachine

ROOT = Path(__file__).parents[2]


@pytest.fixture
def finder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> compiled.Finder:
    """A finder for the compiled module `machine`, which imports the source `commands`."""
    monkeypatch.setattr(compiled, "LIBRARY", "quorate_library_here")
    monkeypatch.delenv(compiled.INTERPRETED, raising=False)
    sources = ("machine.py", "commands.py")
    for name in (*sources, "quorate_library_here.py"):
        (tmp_path / name).write_text("FORM = 'source'\n")
    folder = tmp_path / compiled.PACKAGE
    folder.mkdir()
    (folder / compiled.SOURCES).write_text(compiled.fingerprint(tmp_path, sources))
    (folder / f"quorate.machine{EXTENSION_SUFFIXES[0]}").touch()
    monkeypatch.syspath_prepend(tmp_path)
    return compiled.Finder(tmp_path)


def test_only_the_compiled_modules_are_found(finder: compiled.Finder) -> None:
    assert finder.find_spec("quorate.machine") is not None
    assert finder.find_spec("quorate.commands") is None


@pytest.mark.parametrize("name", ["machine.py", "commands.py"])
def test_after_a_change_the_sources_run(finder: compiled.Finder, tmp_path: Path, name: str) -> None:
    (tmp_path / name).write_text("FORM = 'source' \n")

    assert finder.find_spec("quorate.machine") is None


@pytest.mark.parametrize(
    "name", ["commands.py", "quorate_library_here.py", f"{compiled.PACKAGE}/{compiled.SOURCES}"]
)
def test_the_sources_run_if_a_file_is_missing(
    finder: compiled.Finder, tmp_path: Path, name: str
) -> None:
    (tmp_path / name).unlink()

    assert finder.find_spec("quorate.machine") is None


def test_a_variable_selects_the_sources(
    finder: compiled.Finder, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(compiled.INTERPRETED, "1")

    assert finder.find_spec("quorate.machine") is None


def test_a_process_without_compiled_modules_gets_advice(finder, tmp_path):
    (tmp_path / "quorate_library_here.py").unlink()

    assert "QUORATE_COMPILED=1" in finder.advice()


def test_a_compiled_process_gets_no_advice(finder):
    assert finder.advice() is None


def test_a_process_that_chose_the_sources_gets_no_advice(finder, monkeypatch):
    monkeypatch.setenv(compiled.INTERPRETED, "1")

    assert finder.advice() is None


def test_a_process_can_select_the_sources(finder: compiled.Finder) -> None:
    finder.forgo()

    assert finder.find_spec("quorate.machine") is None
    assert finder.is_available()


def test_a_process_never_mixes_both_forms(finder: compiled.Finder) -> None:
    finder.find_spec("quorate.machine")

    finder.forgo()

    assert finder.is_compiled()


def test_the_library_of_another_build_is_not_mixed_in(
    finder: compiled.Finder, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    other = tmp_path / "other"
    other.mkdir()
    (other / "quorate_library_here.py").touch()
    monkeypatch.syspath_prepend(other)

    assert finder.find_spec("quorate.machine") is None


def test_the_tests_themselves_run_the_sources() -> None:
    assert isfunction(StateMachine.apply_entry) is not bool(os.environ.get("QUORATE_TEST_COMPILED"))


@pytest.mark.slow
def test_the_chaos_command_runs_the_sources() -> None:
    program = (
        "import quorate.cli.main, quorate.cli.commands, quorate.chaos.cli; "
        "from quorate.base import compiled; assert not compiled.is_compiled()"
    )

    subprocess.run([sys.executable, "-c", program], cwd=ROOT, check=True)
