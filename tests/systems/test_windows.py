"""Clients, commands and the pytest fixture in a Python for Windows, which Wine runs.

The cluster runs on Linux. `scripts/install-programs` installs Wine and that Python.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import one_node
from tests.manual.pages import ROOT
from tests.systems import windows_alone

pytestmark = [pytest.mark.integration, pytest.mark.timeout(1200)]

PYTHON = Path(sys.prefix, "conda-windows", "python.exe")
PYTEST = ("-m", "pytest", "-q", "--tb=short", "--asyncio-mode=auto")


@pytest.fixture(scope="module")
def windows_python(tmp_path_factory):
    """Returns a function that runs Python in a folder, on Windows."""
    if not (shutil.which("wine") and PYTHON.exists()):
        pytest.skip("Wine or the Python for Windows is not installed")
    home = tmp_path_factory.mktemp("wine")
    install = [sys.executable, "-m", "uv", "pip", "install", "--quiet", "--target", home / "site"]
    options = ["--python-platform=windows", "--python-version=3.11", "--refresh-package=quorate"]
    packages = [f"{ROOT}[celery,sqlalchemy]", "pytest", "pytest-asyncio", "freezegun"]
    subprocess.run([*install, *options, *packages], check=True)
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(home),
        "WINEDEBUG": "-all",
        "PYTHONPATH": f"Z:{home / 'site'}",
    }

    def run(folder, *arguments, **variables):
        return subprocess.run(
            ["wine", PYTHON, *arguments],
            cwd=folder,
            env=environment | variables,
            input="",
            capture_output=True,
            errors="replace",
            check=False,
        )

    yield run
    subprocess.run(
        ["wineserver", "--kill"], env=environment, check=False
    )  # Only that of this home.
    shutil.rmtree(home, ignore_errors=True)


def test_programs_and_commands_work(windows_python, command_line, tmp_path, free_port):
    windows_alone.copy_tests(tmp_path)

    with one_node(command_line) as (url,), command_line.running("worker", "my_tasks", "--url", url):
        done = windows_python(
            tmp_path, *PYTEST, "on_windows.py", QUORATE_URL=url, FREE_PORT=str(free_port)
        )

    assert done.returncode == 0, done.stdout + done.stderr


def test_the_fixture_works_and_can_replace_the_cluster(windows_python, tmp_path):
    # Wine 8 lacks bcryptprimitives.dll, without which pydantic cannot be imported.
    without_pydantic = "not typed_arguments and not the_tasks_that_handlers_submit"

    done = windows_python(tmp_path, f"Z:{windows_alone.__file__}", "-k", without_pydantic)

    assert done.returncode == 0, done.stdout + done.stderr
