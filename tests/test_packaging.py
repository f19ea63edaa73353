"""The content of a wheel: one package, and a file that keeps the names of 0.1.0 importable."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tomllib
import zipfile
from pathlib import Path
from typing import Any

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parent.parent
PACKAGES = {"cluster", "node", "gateway", "chaos"}
FORMER_NAMES = {
    path.relative_to(ROOT / "former_names").as_posix()
    for path in (ROOT / "former_names").rglob("*.p*")
    if path.suffix != ".pyc"
}


@pytest.fixture(scope="module")
def project() -> dict[str, Any]:
    table: dict[str, Any] = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    return table


def build(folder, **variables):
    """Build a wheel in *folder* as a user's pip does."""
    pip = [sys.executable, "-m", "pip", "wheel", "--verbose", "--no-deps"]
    kept = {name: text for name, text in os.environ.items() if not name.startswith("QUORATE_")}
    return subprocess.run(
        [*pip, "--wheel-dir", str(folder), str(ROOT)],
        env=kept | variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
        timeout=300,
    )


@pytest.fixture(scope="module")
def built(tmp_path_factory):
    """The wheel that pip builds by default, and pip's output."""
    folder = tmp_path_factory.mktemp("wheel")
    done = build(folder)
    assert done.returncode == 0, done.stdout
    (wheel,) = folder.glob("quorate-*.whl")
    return wheel, done.stdout


@pytest.fixture(scope="module")
def wheel_names(built):
    with zipfile.ZipFile(built[0]) as archive:
        return archive.namelist()


def test_by_default_pip_neither_compiles_nor_installs_the_compiler(built):
    wheel, output = built

    assert wheel.name.endswith("-py3-none-any.whl")
    assert "Collecting hatchling" in output
    assert "Collecting mypy" not in output


@pytest.mark.integration
@pytest.mark.parametrize(
    ("wish", "message", "wheels"),
    [
        ("1", "Quorate cannot be compiled: no C compiler found (absent-cc)", 0),
        ("auto", "Quorate will run interpreted: no C compiler found (absent-cc)", 1),
        ("fast", "QUORATE_COMPILED must be 0, 1 or auto, not 'fast'", 0),
    ],
)
def test_a_build_that_cannot_compile_says_why(tmp_path, wish, message, wheels):
    done = build(tmp_path, QUORATE_COMPILED=wish, CC="absent-cc")

    assert message in done.stdout
    assert len(list(tmp_path.glob("*.whl"))) == wheels


@pytest.mark.integration
def test_the_release_workflow_passes_its_linter():
    if shutil.which("actionlint") is None:
        pytest.skip("actionlint is not installed")

    done = subprocess.run(["actionlint"], cwd=ROOT, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout + done.stderr


def test_the_wheel_has_no_package_but_quorate(
    wheel_names: list[str], project: dict[str, Any]
) -> None:
    others = {name for name in wheel_names if not name.startswith("quorate/")}
    metadata = {name for name in others if name.startswith(f"quorate-{project['version']}.")}

    assert others - metadata == FORMER_NAMES
    assert not PACKAGES & {name.split("/", maxsplit=1)[0] for name in others}


def test_the_package_is_marked_as_typed(wheel_names: list[str]) -> None:
    assert "quorate/py.typed" in wheel_names


def test_the_wheel_holds_every_source_file(wheel_names: list[str]) -> None:
    source = {
        f"quorate/{path.relative_to(ROOT).as_posix()}"
        for package in PACKAGES
        for path in (ROOT / package).rglob("*.py")
    }

    modules = {name for name in wheel_names if name.endswith(".py")}
    own = {path.relative_to(ROOT).as_posix() for path in (ROOT / "quorate").rglob("*.py")}
    assert modules == source | own | {name for name in FORMER_NAMES if name.endswith(".py")}


def test_the_wheel_holds_the_dashboard(wheel_names: list[str]) -> None:
    folder = ROOT / "gateway" / "dashboard"
    files = {path.relative_to(ROOT).as_posix() for path in folder.rglob("*") if path.is_file()}

    assert {f"quorate/{file}" for file in files} <= set(wheel_names)


def test_the_licence_travels_along(wheel_names: list[str]) -> None:
    assert any(name.endswith("/LICENSE") for name in wheel_names)


def test_the_engine_is_pinned_to_the_release_that_it_was_checked_against(
    project: dict[str, Any],
) -> None:
    assert "pysyncobj==0.3.17" in project["dependencies"]
