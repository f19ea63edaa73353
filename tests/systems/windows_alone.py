"""Runs the tests for Windows on a host without Linux: `windows_alone.py [PYTEST_ARGUMENT...]`.

Their cluster is that of the pytest fixture. Quorate must be installed: the tests run on a copy in a
temporary folder, because the repository's links and its conftest.py do not work on Windows.
"""

import importlib
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

from quorate.testing.cluster import MemoryCluster

ROOT = Path(__file__).resolve().parents[2]
OF_FIXTURE = [f"tests/testing/test_{name}.py" for name in ("driving", "limits_and_retries")]


def copy_tests(folder):
    shutil.copy(ROOT / "tests/systems/on_windows.py", folder)
    shutil.copytree(ROOT / "tests/testing", folder / "tests/testing")
    example = re.search(r"# my_tasks\.py\n[^`]*", (ROOT / "README.md").read_text("utf-8"))
    (folder / "my_tasks.py").write_text(example[0], "utf-8")


def main():
    pytest = [sys.executable, "-m", "pytest", "--asyncio-mode=auto", "on_windows.py", *OF_FIXTURE]
    with socket.create_server(("127.0.0.1", 0)) as probe:
        free_port = probe.getsockname()[1]
    with tempfile.TemporaryDirectory() as folder, MemoryCluster() as cluster:
        copy_tests(Path(folder))
        sys.path.append(folder)
        cluster.serve(importlib.import_module("my_tasks"))
        variables = os.environ | {"QUORATE_URL": cluster.url, "FREE_PORT": str(free_port)}
        return subprocess.call([*pytest, *sys.argv[1:]], cwd=folder, env=variables)


if __name__ == "__main__":
    sys.exit(main())
