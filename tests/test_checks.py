"""The checks drop no test, hide no failure, and leave no process."""

import json
import os
import re
import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from tests.check_parts import ALONE, CHECKS, PATHS, WITH_DOCKER
from tests.suites import SUITES

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[1]
# The runner, with shell scripts as its parts.
PROGRAM = """
import json, sys
from tests.checks import Part, main
scripts = json.loads(sys.argv.pop())
parts = [Part(n, ["sh", "-c", scripts[n]], "docker" in n, "alone" in n) for n in scripts]
sys.exit(main({"long": lambda: parts}))
"""
COMMIT = "git -c user.name=a -c user.email=a@example.com commit --quiet --allow-empty --message=a"


@pytest.fixture
def checkout(tmp_path):
    script = "git init --quiet && echo build > .gitignore && touch source && git add ."
    shell(tmp_path, f"{script} && {COMMIT} && mkdir build && mkfifo build/pipe")
    return tmp_path


def shell(checkout, script):
    subprocess.run(["sh", "-c", script], cwd=checkout, env={"PATH": os.environ["PATH"]}, check=True)


def start(checkout, scripts, *options, **variables):
    variables |= {"PATH": os.environ["PATH"], "PYTHONPATH": ROOT, "TMPDIR": checkout / "build"}
    return subprocess.Popen(
        [sys.executable, "-c", PROGRAM, "long", *options, json.dumps(scripts)],
        cwd=checkout,
        env=variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


def finish(runner):
    """The exit status, and the rows of the table without their times."""
    table = runner.communicate(timeout=60)[0].partition("  tests\n")[2].partition("\n\n")[0]
    rows = [" ".join(row.split()) for row in re.sub(r"\d+:\d\d", "", table).splitlines()]
    return runner.returncode, rows


def run(*arguments, **variables):
    return finish(start(*arguments, **variables))


def test_a_failure_in_the_first_part_does_not_hide_the_others(checkout):
    scripts = {
        "a": "echo planted >&2; echo '== 1 failed, 2 passed in 0.10s =='; exit 1",
        "b": "echo '3 passed, 4 skipped, 5 deselected in 61.00s (0:01:01)'",
        "c": "kill -KILL $$",
    }

    status, rows = run(checkout, scripts, "--processes=1")

    assert status == 1
    assert rows == ["a FAILED 1 failed, 2 passed", "b passed 3 passed, 4 skipped", "c FAILED"]
    assert "planted" in (checkout / "build/checks/long/a.log").read_text()


def test_the_output_has_the_log_of_a_failed_part_and_ends_with_all_counts(checkout):
    scripts = {
        "a": "echo planted; echo '1 failed, 2 passed, 1 error in 0.10s'; exit 1",
        "b": "echo hidden; echo '3 passed, 4 skipped in 1.00s'",
    }

    said = start(checkout, scripts).communicate()[0]

    assert "planted" in said
    assert "hidden" not in said
    assert said.endswith("\n5 passed, 2 failed, 4 skipped\n")


def test_the_slowest_tests_of_all_parts_are_printed(checkout):
    scripts = {
        "a": "echo '9.00s call     a.py::test_a'",
        "b": "echo '70.00s setup    b.py::test_b'",
    }

    said = start(checkout, scripts).communicate()[0]

    assert "The slowest tests:\n   70 s  b.py::test_b\n    9 s  a.py::test_a\n" in said


def test_parts_run_side_by_side_but_only_one_uses_docker(checkout):
    scripts = {
        "docker-1": "cat build/pipe && touch build/ended",
        "docker-2": "test -e build/ended",
        "other": "echo > build/pipe",
    }

    assert run(checkout, scripts, "--processes=2") == (0, [f"{name} passed" for name in scripts])


@pytest.mark.parametrize("names", [("alone", "other"), ("other", "alone")])
def test_no_part_runs_beside_one_that_must_be_alone(checkout, names):
    lines = start(checkout, dict.fromkeys(names, "true")).communicate()[0].splitlines()

    assert [line.split()[1] for line in lines[:4]] == ["started", "passed"] * 2


def test_parts_are_chosen_by_their_names_or_first_words(checkout):
    scripts = dict.fromkeys(["a-1", "a-2", "ab", "c"], "true")

    assert run(checkout, scripts, "c", "a") == (0, ["c passed", "a-1 passed", "a-2 passed"])


def test_an_unknown_part_is_refused(checkout):
    runner = start(checkout, {"a": "true"}, "a", "b")

    assert (runner.communicate()[0], runner.returncode) == ("unknown part 'b'; choose from a\n", 1)


def test_resuming_skips_only_the_parts_whose_last_run_passed(checkout):
    run(checkout, {"a": "echo '1 passed in 0.10s'", "b": "true"})
    run(checkout, {"b": "false"})

    resumed = run(checkout, {"a": "false", "b": "true"}, "--resume")

    assert resumed == (0, ["a passed before 1 passed", "b passed"])


@pytest.mark.parametrize(
    "change", ["echo > source", "touch new", COMMIT], ids=["edit", "new file", "commit"]
)
def test_nothing_is_skipped_after_a_change(checkout, change):
    run(checkout, {"a": "true"})
    shell(checkout, change)

    assert run(checkout, {"a": "false"}, "--resume") == (1, ["a FAILED"])


@pytest.mark.parametrize(
    ("before", "during", "flags"),
    [("touch new", "rm new", ""), ("true", "touch new", ""), ("true", "true", "-k one")],
)
def test_a_run_with_changed_files_or_with_options_does_not_count(checkout, before, during, flags):
    shell(checkout, before)
    run(checkout, {"a": during}, TEST_FLAGS=flags)
    shell(checkout, "rm -f new")

    assert run(checkout, {"a": "false"}, "--resume") == (1, ["a FAILED"])


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lets a process adopt orphans")
@pytest.mark.parametrize("ending", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_an_interrupted_part_can_clean_up_and_leaves_no_process(checkout, ending):
    script = "trap 'touch cleaned; exit' INT; setsid sleep 600 & echo $! > build/pipe; wait"
    runner = start(checkout, {"a": script, "b": "true"}, "--processes=1")
    assert "started" in runner.stdout.readline()
    pid = int((checkout / "build/pipe").read_text())

    runner.send_signal(ending)

    assert finish(runner) == (1, ["a interrupted", "b not run"])
    assert (checkout / "cleaned").exists()
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


@pytest.mark.scan
def test_the_list_of_parts_names_only_what_exists():
    paths = [path for each in PATHS.values() for path in each]

    assert [path for path in paths if not (ROOT / path).exists() or paths.count(path) > 1] == []
    assert PATHS.keys() >= {*WITH_DOCKER, *ALONE}


@pytest.mark.scan
@pytest.mark.parametrize("check", CHECKS.values(), ids=CHECKS)
def test_a_command_that_replaces_a_part_runs_its_tests(check):
    for name in PATHS.keys() & check.commands.keys():
        script = (ROOT / check.commands[name][0]).read_text()
        assert f"pytest {' '.join(PATHS[name])} " in script


@pytest.mark.scan
def test_each_suite_belongs_to_one_check_or_to_the_search():
    checked = [suite for check in CHECKS.values() for suite in check.suites.split(",")]

    assert sorted(["scan", "search", *checked]) == sorted(SUITES)


def collect(command):
    said = subprocess.check_output([*command, "--collect-only"], cwd=ROOT, text=True)
    return [line for line in said.splitlines() if re.match(r"\S+\.py::", line)]


@pytest.mark.long
def test_every_test_is_in_exactly_one_part_of_one_check():
    pytest_alone = [sys.executable, "-m", "pytest", "--quiet"]
    # With all suites, no file and no function is left out.
    whole = collect([*pytest_alone, f"--suite={','.join(SUITES)}"])
    commands = [
        [*pytest_alone, "--suite=scan,search"],
        *(c.pytest_command(name) for c in CHECKS.values() for name in PATHS if c.files(name)),
    ]

    in_parts = Counter(test for command in commands for test in collect(command))

    assert whole
    assert in_parts == dict.fromkeys(whole, 1)
