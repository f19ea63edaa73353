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
from tests.testing.crashes.running import run_pytest

QUICKSTART = "docs/guide/quickstart.md"


@pytest.mark.scan
def test_the_first_screen_of_the_readme_has_the_commands_and_a_task():
    screen = "\n".join((ROOT / "README.md").read_text().splitlines()[:25])

    assert all(each in screen for each in ("make demo", "make test", "docker compose up", "@task"))


@pytest.mark.slow
def test_the_crash_test_of_the_readme_passes_only_with_the_key_and_the_mail(tmp_path):
    orders, test = block("README.md", "# orders.py"), block("README.md", "# test_orders.py")
    sources = {
        "orders": orders,
        "keyless": orders.replace("charge(order_id, key=context.step_key)", "charge(order_id)"),
        "silent": orders.replace("mail.ask_for_review", "mail.no_such_method"),
    }
    (tmp_path / "shop.py").write_text("bank = mail = None")
    for name, source in sources.items():
        (tmp_path / f"{name}.py").write_text(source)
        imported = test.replace("import orders", f"import {name} as orders")
        (tmp_path / f"test_{name}.py").write_text(imported)

    errors, _ = run_pytest(tmp_path)

    assert errors["test_orders.test_an_order_is_charged_once"] is None
    assert "assert [13, 13] == [13]" in errors["test_keyless.test_an_order_is_charged_once"]
    assert "after the step 'charge'" in errors["test_keyless.test_an_order_is_charged_once"]
    assert "assert [] == [13]" in errors["test_silent.test_an_order_is_charged_once"]


@pytest.mark.integration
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


@pytest.mark.integration
def test_the_leader_is_killed_as_in_the_readme(command_line):
    follow_sessions("README.md", command_line, more=["--http-port", str(next_base())])
