"""Installs Quorate as the guide for Windows says, and runs the tests of `on_windows/` in Wine.

`scripts/install-programs` installs a Python for Windows, and a Debian system with Wine 10.
"""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.celery.control.conftest import redis_in
from tests.conftest import one_node
from tests.manual.pages import ROOT
from tests.systems import windows_alone

pytestmark = [pytest.mark.systems, pytest.mark.timeout(1800)]

PYTHON, WINE = (Path(sys.prefix, "windows", name) for name in ("python", "wine"))
IN_WINES_SYSTEM = ("bwrap", "--dev-bind", "/", "/", "--ro-bind", WINE / "usr", "/usr")


def clone_without_links(folder):
    """Git for Windows writes the target of a link into a plain file."""
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    for name in subprocess.check_output(listing, cwd=ROOT, text=True).split("\0"):
        source, copy = ROOT / name, folder / name
        copy.parent.mkdir(parents=True, exist_ok=True)
        if source.is_symlink():
            copy.write_text(str(source.readlink()))
        elif source.is_file():
            shutil.copy(source, copy)


def install_dependencies(clone):
    """Install them from Linux, so that Wine needs no network."""
    pip = [sys.executable, "-m", "uv", "pip", "--quiet"]
    target = ["--target", clone / ".venv/Lib/site-packages"]
    system = ["--python-platform=windows", "--python-version=3.12"]
    packages = [f"{clone}{windows_alone.EXTRAS}", *windows_alone.PACKAGES, "hatchling", "redis"]
    subprocess.run([*pip, "install", *target, *system, *packages], check=True)
    subprocess.run([*pip, "uninstall", *target, "quorate"], check=True)


@pytest.fixture(scope="module")
def on_windows(tmp_path_factory):
    """Returns a function that runs these test files, and fails if one of their tests fails."""
    if not (shutil.which("bwrap") and WINE.exists() and PYTHON.exists()):
        pytest.skip("bubblewrap, Wine or the Python for Windows is not installed")
    home = tmp_path_factory.mktemp("wine")
    clone = home / "my clone"
    environment = {
        "HOME": str(home),
        "XDG_RUNTIME_DIR": str(home),
        "LANG": "C.UTF-8",
        "WINEDEBUG": "-all",
        "WINEPATH": f"Z:{PYTHON}".replace("/", "\\"),
        "PIP_NO_INDEX": "1",
        "PIP_REQUIRE_VIRTUALENV": "1",
        "PIP_NO_BUILD_ISOLATION": "0",  # pip inverts these two.
        "PIP_NO_COMPILE": "0",
    }

    def cmd(*lines, **variables):
        # Only the last status counts, because Python's `activate` always leaves a 1.
        script = "".join(f"call {line}\r\n" for line in lines) + "exit %errorlevel%\r\n"
        (clone / "typed.bat").write_text(script)
        command = [*IN_WINES_SYSTEM, "/usr/lib/wine/wine64", "cmd", "/c", "typed.bat"]
        done = subprocess.run(
            command,
            cwd=clone,
            env=environment | variables,
            input="",
            capture_output=True,
            errors="replace",
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def run_tests(*files, **variables):
        line = f"python tests/systems/windows_alone.py {' '.join(files)}"
        assert re.search(r"= \d+ passed", cmd(activate, line, **variables))

    block = re.search(r"```bat\n([^`]*)", (ROOT / "docs/guide/windows.md").read_text())[1]
    create, activate, install, _demo = block.splitlines()
    try:
        clone_without_links(clone)
        install_dependencies(clone)
        cmd(create, activate, install)
        yield run_tests
    finally:
        end = [*IN_WINES_SYSTEM, "/usr/lib/wine/wineserver64", "--kill"]  # Only that of this home.
        subprocess.run(end, env=environment, check=False)
        shutil.rmtree(home, ignore_errors=True)


@pytest.fixture
def linux_url(command_line, tmp_path):
    windows_alone.copy_tests(tmp_path)
    with one_node(command_line) as (url,), command_line.running("worker", "my_tasks", "--url", url):
        yield url


@pytest.mark.long
def test_the_copied_tests_find_their_fixtures(tmp_path):
    windows_alone.copy_tests(tmp_path)
    plan = [sys.executable, "-m", "pytest", "--asyncio-mode=auto", "--setup-plan"]
    done = subprocess.run(
        [*plan, *windows_alone.OF_FIXTURE],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout


def test_workers_work_with_a_cluster_on_windows(on_windows):
    on_windows("workers.py")


def test_nodes_and_the_quickstart_work(on_windows):
    on_windows("nodes.py")


def test_clients_and_the_fixture_work_with_a_cluster_on_linux(on_windows, linux_url):
    on_windows("clients.py", *windows_alone.OF_FIXTURE, QUORATE_URL=linux_url)


def test_each_pool_of_celery_works_as_on_redis(on_windows, linux_url, tmp_path):
    with redis_in(tmp_path) as redis_url:
        on_windows("celery_pools.py", QUORATE_URL=linux_url, REDIS_URL=redis_url)
