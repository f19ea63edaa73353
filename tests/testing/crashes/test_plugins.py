"""No plugin or option of pytest turns a failed crash test green, or hides its point."""

import json
import subprocess
import sys
from importlib.util import find_spec

import pytest

from tests.testing.crashes.running import run_pytest, write_files

pytestmark = pytest.mark.long

FILES = {
    "shop.py": """
from quorate import task

mails = []

@task("send")
def send():
    mails.append("hello")

@task("check")
def check(is_urgent):
    try:
        if is_urgent:
            mails.append("hello")
    finally:
        if is_urgent:
            mails.clear()
    for _ in range(2):
        try:
            if is_urgent:
                continue
        finally:
            mails.clear()
""",
    "test_shop.py": """
import threading
import unittest

import pytest

from quorate.testing import MemoryCluster
from shop import check, mails, send

pytestmark = pytest.mark.quorate_crashes

def sent():
    mails.clear()
    with MemoryCluster() as cluster:
        cluster.serve(send)
        send.submit().result()
    return len(mails)

def test_twice():
    assert sent() == 1

def test_right():
    assert sent() >= 1

def test_skips():
    if sent() > 1:
        pytest.skip("too many")

def test_parts(subtests):
    count = sent()
    with subtests.test("count"):
        assert count == 1

def test_wrong_part(subtests):
    sent()
    with subtests.test("always"):
        assert not mails

def test_hangs():
    if sent() > 1:
        threading.Event().wait()

def test_branches(quorate_cluster):
    quorate_cluster.serve(check)
    check.submit(True).result()
    check.submit(False).result()

class Older(unittest.TestCase):
    def test_older(self):
        self.assertEqual(sent(), 1)

    def test_older_parts(self):
        count = sent()
        with self.subTest("count"):
            self.assertEqual(count, 1)
""",
}
POINT = "--quorate-crash=task:send"
BROKEN = ("-k", "twice or right or skips or parts or older")
RERUNS = ("pytest_rerunfailures", "--reruns=2")
FLAKY = ("flaky.flaky_pytest_plugin", "--force-flaky", "--max-runs=3")


@pytest.fixture
def project(tmp_path):
    write_files(tmp_path, FILES)
    return tmp_path


def run_with(project, plugin, *arguments):
    if find_spec(plugin.partition(".")[0]) is None:
        pytest.skip(f"{plugin} is not installed")
    return run_pytest(project, *arguments, plugins=[plugin, "xdist.plugin"])


def failed(output):
    lines = [line for line in output.splitlines() if line.startswith("FAILED ")]
    return {line.split()[1].rpartition("::")[2] for line in lines}


@pytest.mark.parametrize(
    "plugin",
    [RERUNS, FLAKY, (*RERUNS, "-n1"), ("pytest_timeout", "--timeout=300", "-n1")],
    ids=["reruns", "flaky", "reruns and xdist", "timeout and xdist"],
)
def test_each_broken_test_fails_and_the_right_one_passes(project, plugin):
    results = run_with(project, *plugin, *BROKEN)

    names = {"test_twice", "test_skips", "test_parts", "test_older", "test_older_parts"}
    assert failed(results.output) == names, results.output
    assert results.summary("test_right").startswith("2 crashes in shop.py\n")
    assert results.summary("test_parts").startswith("2 crashes in shop.py; it fails at 1\n")


@pytest.mark.parametrize("plugin", [pytest.param(RERUNS, marks=pytest.mark.long), FLAKY])
def test_each_rerun_has_the_chosen_crash(project, plugin):
    results = run_with(project, *plugin, POINT, "-k", "twice")

    assert "assert 2 == 1" in results.errors["test_shop.test_twice"]
    assert failed(results.output) == {"test_twice"}


@pytest.mark.parametrize("name", ["test_parts", "Older::test_older_parts"])
def test_a_subtest_fails_once_and_names_its_point(project, name):
    _, output = run_pytest(project, f"test_shop.py::{name}")

    assert output.count("\nSUBFAILED") == 1
    assert output.count(f"{name} {POINT}\n") >= 2  # For the subtest, and for its test.


def test_a_subtest_that_always_fails_is_not_blamed_on_a_crash(project):
    _, output = run_pytest(project, "-k", "wrong_part")

    assert output.count("\nSUBFAILED") == 1
    assert "passes in one run" not in output
    assert "breaks it" not in output


def test_the_debugger_starts_once_in_the_run_that_is_reported(project):
    results = run_pytest(project, "--pdb", "-k", "twice", given="p mails\ncontinue\n" * 3)

    assert results.output.count("entering PDB") == 1
    assert "(Pdb) ['hello', 'hello']" in results.output
    assert POINT in results.errors["test_shop.test_twice"]


def test_a_timeout_fails_the_test_and_names_the_run_that_it_has_ended(project):
    results = run_with(project, "pytest_timeout", "--timeout=15", "-k", "hangs")

    error = results.errors["test_shop.test_hangs"]
    assert error.startswith("Failed: Timeout (>15.0s)")
    assert POINT in error


def test_the_marker_does_not_lower_branch_coverage(project):
    covered = ("coverage", "run", "--branch", "--include=shop.py", "-m", "pytest")

    run_pytest(project, "-k", "branches or right", program=covered)

    report = [sys.executable, "-m", "coverage", "json", "-q", "-o", "-"]
    measured = json.loads(subprocess.check_output(report, cwd=project))["files"]["shop.py"]
    assert (measured["missing_lines"], measured["missing_branches"]) == ([], [])
