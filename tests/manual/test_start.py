"""The README and the quickstart work as they are written."""

import os
import re
import signal
import subprocess
import sys

import pytest

from tests.manual.examples import follow_sessions
from tests.manual.pages import ROOT, block
from tests.ports import next_base

QUICKSTART = "docs/guide/quickstart.md"


@pytest.mark.scan
def test_the_first_screen_of_the_readme_has_the_commands():
    screen = "\n".join((ROOT / "README.md").read_text().splitlines()[:25])

    assert all(each in screen for each in ("make demo", "make test", "pip install ."))


@pytest.mark.long
def test_the_workflow_of_the_readme(quorate_cluster, command_line):
    (command_line.directory / "orders.py").write_text(block("README.md", "# orders.py"))

    with command_line.running("worker", "orders", "--url", quorate_cluster.url):
        follow_sessions("README.md", command_line, url=quorate_cluster.url)


@pytest.mark.long
def test_the_quickstart(command_line):
    (command_line.directory / "bills.py").write_text(block(QUICKSTART, "# bills.py"))
    _, *up = block(QUICKSTART, "quorate up", "sh").split()
    printed = block(QUICKSTART, "worker1", "text").removeprefix("worker1").strip()

    with command_line.running(*up, "--port", str(next_base())) as cluster:
        url = next(re.search(r"http://[\d.:]+", x)[0] for x in cluster.stdout if "a browser" in x)

        follow_sessions(QUICKSTART, command_line, url=url)
        assert any(re.search(rf"worker\d +{printed}", line) for line in cluster.stdout)

        node3 = subprocess.check_output(["pgrep", "-P", str(cluster.pid), "-f", "--", "--id node3"])
        os.kill(int(node3), signal.SIGKILL)
        program = [sys.executable, command_line.directory / "bills.py"]
        assert subprocess.check_output(program, env={"QUORATE_URL": url}) == b"22.50\n"
