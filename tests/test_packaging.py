"""The wheel and the source archive: what they contain, and that they work once installed."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import tomllib
import zipfile
from pathlib import Path
from typing import Any

import pytest
from hatchling.builders.sdist import SdistBuilder
from hatchling.builders.wheel import WheelBuilder

from tests.copies import copy_sources

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parent.parent
PACKAGES = {"cluster", "node", "gateway", "chaos"}


@pytest.fixture(scope="module")
def project() -> dict[str, Any]:
    table: dict[str, Any] = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    return table


def build(folder, source=ROOT, **variables):
    """Build a wheel in *folder* as a user's pip does."""
    pip = [sys.executable, "-m", "pip", "wheel", "--verbose", "--no-deps"]
    kept = {name: text for name, text in os.environ.items() if not name.startswith("QUORATE_")}
    return subprocess.run(
        [*pip, "--wheel-dir", str(folder), str(source)],
        env=kept | variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
        timeout=1500,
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


@pytest.fixture(scope="module")
def source_archive(tmp_path_factory):
    return next(SdistBuilder(str(ROOT)).build(directory=str(tmp_path_factory.mktemp("sdist"))))


@pytest.fixture
def unpacked_archive(source_archive, tmp_path):
    with tarfile.open(source_archive) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(tmp_path / "unpacked")  # noqa: S202 - It is our own archive.
    return next((tmp_path / "unpacked").iterdir())


@pytest.fixture
def clone_without_links(tmp_path):
    """The sources as git writes them with `core.symlinks=false`: a link is a file with its path."""
    clone = tmp_path / "clone"
    for name in ("quorate", *PACKAGES):
        copy_sources(ROOT / name, clone / name)
    for name in ("pyproject.toml", "hatch_build.py", "README.md", "LICENSE", ".gitignore"):
        shutil.copy(ROOT / name, clone)
    for name in PACKAGES:
        (clone / "quorate" / name).unlink()
        (clone / "quorate" / name).write_text(f"../{name}")
    return clone


def run_installed(wheel, site, program):
    """Run *program* with the libraries of this environment, and with Quorate only from *wheel*."""
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--no-compile"]
    subprocess.run([*pip, "--no-index", "--target", site, wheel], check=True)
    # With -S, Python does not read the file that points to this repository.
    return subprocess.run(
        [sys.executable, "-S", "-c", program],
        cwd=site,
        env={"PYTHONPATH": sysconfig.get_path("purelib")},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.long
@pytest.mark.parametrize("source", ["unpacked_archive", "clone_without_links"])
def test_sources_without_links_give_the_same_working_wheel(
    request, source, wheel_names, tmp_path, monkeypatch
):
    monkeypatch.setenv("QUORATE_COMPILED", "0")
    builder = WheelBuilder(str(request.getfixturevalue(source)))
    load_all = """
from importlib.metadata import Distribution
from pathlib import Path
for each in Distribution.at(next(Path().glob("quorate-*.dist-info"))).entry_points:
    if not each.group.startswith(("celery", "kombu")):
        each.load()
"""

    wheel = next(builder.build(directory=str(tmp_path), versions=["standard"]))
    done = run_installed(wheel, tmp_path / "site", load_all)

    assert done.returncode == 0, done.stderr
    with zipfile.ZipFile(wheel) as archive:
        assert sorted(archive.namelist()) == sorted(wheel_names)


def test_an_editable_installation_has_no_copy_of_the_sources(tmp_path, monkeypatch):
    monkeypatch.setenv("QUORATE_COMPILED", "0")

    wheel = next(WheelBuilder(str(ROOT)).build(directory=str(tmp_path), versions=["editable"]))

    with zipfile.ZipFile(wheel) as archive:
        assert not [name for name in archive.namelist() if name.startswith("quorate/")]
        paths = [archive.read(name) for name in archive.namelist() if name.endswith(".pth")]
    assert paths == [bytes(ROOT)]


def test_an_editable_installation_without_links_is_refused(clone_without_links, tmp_path):
    builder = WheelBuilder(str(clone_without_links))

    with pytest.raises(SystemExit, match="needs the symbolic links"):
        next(builder.build(directory=str(tmp_path), versions=["editable"]))


@pytest.mark.long
def test_by_default_pip_neither_compiles_nor_installs_the_compiler(built):
    wheel, output = built

    assert wheel.name.endswith("-py3-none-any.whl")
    assert "Collecting hatchling" in output
    assert "Collecting mypy" not in output


@pytest.mark.long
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


@pytest.mark.long
def test_the_workflows_pass_their_linter():
    if shutil.which("actionlint") is None:
        pytest.skip("actionlint is not installed")

    done = subprocess.run(["actionlint"], cwd=ROOT, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout + done.stderr


def test_the_wheel_installs_only_its_package_and_so_no_pth_file(wheel_names, project):
    """Python would run a `.pth` or `.start` file beside the package at each of its starts."""
    installed = {name.partition("/")[0] for name in wheel_names}

    assert installed == {"quorate", f"quorate-{project['version']}.dist-info"}


@pytest.mark.long
def test_a_program_may_have_packages_with_the_names_of_our_parts(built, tmp_path):
    for name in PACKAGES:
        (tmp_path / name).mkdir()
        (tmp_path / name / "mine.py").touch()
    program = """
import chaos.mine, cluster.mine, gateway.mine, node.mine
from quorate import Client, Worker, task
from quorate.queuesync import Coordinator
"""

    done = run_installed(built[0], tmp_path, program)

    assert done.returncode == 0, done.stderr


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
    assert modules == source | own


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
