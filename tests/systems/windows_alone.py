"""Runs the tests of `on_windows/` on Windows: `windows_alone.py [PYTEST_ARGUMENT...]`.

Quorate and `PACKAGES` must be installed in a virtual environment. The tests run on a copy in a
temporary folder, because the repository's links and its conftest.py do not work on Windows.
Unless QUORATE_URL names a cluster that serves the README's `my_tasks`, `quorate up` runs one.
"""

import contextlib
import importlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
EXTRAS = "[celery,django,sqlalchemy]"
PACKAGES = ["pytest", "pytest-asyncio", "freezegun", "gevent", "psutil"]
OF_FIXTURE = [f"tests/testing/test_{name}.py" for name in ("driving", "limits_and_retries")]
TESTS = ["clients.py", "workers.py", "nodes.py", "celery_pools.py", *OF_FIXTURE]


def copy_tests(folder):
    shutil.copytree(ROOT / "tests/systems/on_windows", folder, dirs_exist_ok=True)
    shutil.copytree(ROOT / "tests/testing", folder / "tests/testing")
    for page in ("docs/guide/windows.md", "docs/guide/quickstart.md"):
        shutil.copy(ROOT / page, folder)
    example = re.search(r"# my_tasks\.py\n[^`]*", (ROOT / "README.md").read_text("utf-8"))
    (folder / "my_tasks.py").write_text(example[0], "utf-8")


def main():
    os.environ["PATH"] = f"{Path(sys.executable).parent};{os.environ['PATH']}"
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True))
        copy_tests(Path(folder))
        if "QUORATE_URL" not in os.environ:
            console = importlib.import_module("on_windows.console")
            options = f"--nodes 1 --workers 1 --data data --port {console.free_port()}"
            up = stack.enter_context(
                console.Console(f"quorate up --app my_tasks {options}", folder)
            )
            os.environ["QUORATE_URL"] = up.wait_for(r"set QUORATE_URL=(\S+)")[1]
        pytest = [sys.executable, "-m", "pytest", "--asyncio-mode=auto", "--tb=short"]
        return subprocess.call([*pytest, *(sys.argv[1:] or TESTS)], cwd=folder)


if __name__ == "__main__":
    sys.exit(main())
