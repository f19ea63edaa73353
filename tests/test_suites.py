"""Every test belongs to exactly one suite."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[1]
FILES = {
    "test_plain.py": "def test_unmarked(): ...\n@pytest.mark.slow\ndef test_slow(): ...",
    "test_hunt.py": "pytestmark = pytest.mark.slow\n@pytest.mark.search\ndef test_hunt(): ...",
    "test_cases.py": "from tests.suites import others_in_search\n@pytest.mark.slow\n"
    "@pytest.mark.parametrize('n', others_in_search(1, 2))\ndef test_case(n): ...",
    "docker/test_it.py": "def test_long(): ...\n@pytest.mark.slow\ndef test_bring_up(): ...",
}


def collect(directory, *options, **variables):
    for name, text in FILES.items():
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).write_text(f"import pytest\n{text}\n")
    command = [sys.executable, "-m", "pytest", "-p", "tests.suites", "--collect-only", "--quiet"]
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
        ("integration", {"long"}),
        ("search", {"hunt", "case[2]"}),
    ],
)
def test_the_closest_marker_decides_and_then_the_folder(tmp_path, suite, tests):
    lines = collect(tmp_path, f"--suite={suite}").stdout.splitlines()

    assert {line.partition("::test_")[2] for line in lines if "::" in line} == tests


@pytest.mark.parametrize(
    ("name", "marker"),
    [("browser/test_page.py", ""), ("test_long.py", "pytestmark = pytest.mark.slow")],
    ids=["folder", "module"],
)
def test_the_quick_suite_imports_no_module_of_another_suite(tmp_path, name, marker):
    (tmp_path / name).parent.mkdir(exist_ok=True)
    (tmp_path / name).write_text(f"import missing_library\n{marker}\n")

    assert collect(tmp_path, "--suite=quick").returncode == 0
    assert "missing_library" in collect(tmp_path, "--suite=slow").stdout


@pytest.mark.parametrize(("shard", "tests"), [("1/2", {"bring_up", "slow"}), ("2/2", {"case[1]"})])
def test_shards_take_the_selected_tests_in_turn(tmp_path, shard, tests):
    lines = collect(tmp_path, "--suite=slow", QUORATE_TEST_SHARD=shard).stdout.splitlines()

    assert {line.partition("::test_")[2] for line in lines if "::" in line} == tests


def test_an_unknown_suite_is_refused(tmp_path):
    assert "unknown suite 'fast'" in collect(tmp_path, "--suite=quick,fast").stderr
