"""Every test belongs to exactly one suite, and a skip needs a listed reason."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[1]
FILES = {
    "tests/client/test_plain.py": "def test_unmarked(): ...\n"
    "@pytest.mark.slow\ndef test_slow(): ...",
    "test_hunt.py": "pytestmark = pytest.mark.slow\n@pytest.mark.search\ndef test_hunt(): ...",
    "test_cases.py": "@pytest.mark.parametrize('n', "
    "[1, pytest.param(2, marks=pytest.mark.search)])\n"
    "def test_case(n): ...",
    "tests/docker/test_it.py": "def test_long(): ...\n@pytest.mark.slow\ndef test_bring_up(): ...",
}


def run(directory, files, *options, **variables):
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(f"import pytest\n{text}\n")
    command = [sys.executable, "-m", "pytest", "-p", "tests.suites", "-p", "tests.skips", "--quiet"]
    return subprocess.run(
        [*command, "--rootdir", directory, *options, directory],
        cwd=ROOT,
        env={"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", **variables},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.parametrize(
    ("suite", "tests"),
    [
        ("quick", {"unmarked"}),
        ("slow", {"slow", "bring_up", "case[1]"}),
        ("long", {"long"}),
        ("search", {"hunt", "case[2]"}),
    ],
)
def test_the_closest_marker_decides_and_then_the_folder(tmp_path, suite, tests):
    lines = run(tmp_path, FILES, "--collect-only", f"--suite={suite}").stdout.splitlines()

    assert {line.partition("::test_")[2] for line in lines if "::" in line} == tests


@pytest.mark.parametrize(
    "files",
    [
        {"tests/browser/test_page.py": "import missing_library"},
        {"tests/browser/test_page.py": "", "tests/browser/conftest.py": "import missing_library"},
        {"test_it.py": "import missing_library\npytestmark = pytest.mark.long"},
        {"test_it.py": "import missing_library\npytestmark = [\n    pytest.mark.long,\n]"},
    ],
    ids=["folder", "conftest", "module", "list"],
)
def test_a_run_imports_no_file_of_another_suite(tmp_path, files):
    assert run(tmp_path, FILES | files, "--suite=quick,slow").returncode == 0
    assert "missing_library" in run(tmp_path, files, "--suite=long").stdout


def test_a_run_collects_no_function_of_another_suite(tmp_path):
    said = run(tmp_path, FILES, "--suite=quick").stdout

    assert "\n1 passed in " in said  # It has deselected nothing.


def test_a_marker_that_no_check_would_find_is_refused(tmp_path):
    files = {
        "conftest.py": "@pytest.fixture(params=[1, pytest.param(2, marks=pytest.mark.long)])\n"
        "def server(): ...",
        "test_it.py": "def test_it(server): ...",
    }

    assert "no check would find test_it.py::test_it[2]" in run(tmp_path, files).stderr


@pytest.fixture
def _failures_are_reported(tmp_path):
    files = {"test_it.py": "def test_it(): assert False"}

    assert run(tmp_path, files, "-p", "quorate.testing.pytest_plugin").returncode == 1


@pytest.mark.usefixtures("_failures_are_reported")
def test_no_plugin_of_ours_swallows_a_failure():
    """A fixture asserts this, because such a plugin would also swallow this function's failure."""


def test_an_unknown_suite_is_refused(tmp_path):
    assert "unknown suite 'fast'" in run(tmp_path, FILES, "--suite=quick,fast").stderr


@pytest.mark.parametrize(
    "text",
    [
        "def test_it(): pytest.skip(REASON)",
        "@pytest.mark.skipif(True, reason=REASON)\ndef test_it(): ...",
        "pytest.importorskip('missing_library', reason=REASON)",
    ],
    ids=["call", "marker", "import"],
)
def test_in_a_check_a_skip_fails_unless_its_reason_is_listed(tmp_path, text):
    def has_passed(reason, **variables):
        files = {
            "test_it.py": text.replace("REASON", repr(reason)),
            "test_b.py": "def test_b(): ...",
        }
        return run(tmp_path, files, PYTHONDONTWRITEBYTECODE="1", **variables).returncode == 0

    assert has_passed("curl is missing")
    assert not has_passed("curl is missing", QUORATE_TEST_STRICT="1")
    assert has_passed("only compiled code can leak", QUORATE_TEST_STRICT="1")
