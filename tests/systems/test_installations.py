"""Quorate in new environments: from each kind of package, with old libraries, beside Superset."""

import json
import os
import subprocess
import sys
import tomllib

import pytest
from packaging.requirements import Requirement
from packaging.version import Version

from scripts import extras
from tests.manual.pages import ROOT, block

pytestmark = pytest.mark.long

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
# The versions of our dependencies in the constraints of Airflow 3.0, as of 29 May 2025.
AIRFLOW = """
aiohttp==3.12.4 celery==5.5.2 click==8.2.1 kombu==5.5.3 msgpack==1.1.0 msgspec==0.19.0
mypy_extensions==1.1.0 prometheus_client==0.22.0 pydantic==2.11.5 rich==13.9.4 tzdata==2025.2
uvloop==0.21.0 watchfiles==1.0.5
"""
# The tests that depend most on libraries.
WITH_LOWEST = (
    "protocol/wire", "conversion", "client", "gateway/test_app.py",
    "gateway/test_websocket.py", "cluster/test_codec.py", "fixtures/test_recordings.py",
    "testing", "node/local", "cli/commands/test_tasks.py", "worker/test_webhooks.py",
)  # fmt: skip
NEEDS_NEW_NODE = "test_a_large_batch_arrives_over_a_slow_uplink"  # A node warns about this.
NEEDS_NEW_PYDANTIC = (
    "--ignore=tests/conversion/test_samples.py",  # It has each of today's types.
    # The oldest pydantic itself refuses this alias in a named tuple.
    (
        "--deselect=tests/conversion/test_dropped_fields.py::"
        "test_a_renamed_field_counts_as_dropped_exactly_if_its_value_is_lost[RenamedTuple-old]"
    ),
)

needs_oldest_python = pytest.mark.skipif(
    sys.version_info >= (3, 12), reason="the lowest versions have no wheels for this Python"
)


def uv(*arguments, given=None):
    command = [sys.executable, "-m", "uv", *arguments, "--python", sys.executable]
    return subprocess.check_output(command, input=given, text=True)


def lowest():
    """Each dependency, pinned to its floor."""
    for each in map(Requirement, PROJECT["dependencies"]):
        (floor,) = (limit.version for limit in each.specifier if limit.operator in {">=", "=="})
        yield f"{each.name}=={Version(floor)}"


def install(laptop, *packages):
    venv = laptop.home / "venv"
    uv("venv", venv)
    pip = [sys.executable, "-m", "pip", "--python", venv, "install", "--quiet", "--no-compile"]
    subprocess.run([*pip, *packages], check=True)
    laptop.activate(venv)


def follow_the_readme(laptop):
    """Run the example and its commands. Returns what `quorate up` has printed."""
    (laptop.home / "my_tasks.py").write_text(block("README.md", "# my_tasks.py"))
    _activate, worker, program, curl = block("README.md", "quorate worker", "sh").splitlines()
    _, url, told = laptop.up("--nodes=3")
    laptop.start(*worker.partition("&")[0].split())

    done = laptop.run("sh", "-c", program)
    posted = json.loads(laptop.run("sh", "-c", curl.replace("http://127.0.0.1:5000", url)).stdout)

    assert done.stdout == "Hello World\n", done.stderr
    assert "Hello World" in laptop.run("curl", f"{url}/tasks/{posted['task_id']}?wait=30").stdout
    assert "quorate_" in laptop.run("curl", "--fail", f"{url}/metrics").stdout
    return told


@pytest.mark.scan
def test_each_extra_is_tested_with_its_newest_versions():
    paths = [each.removeprefix("--ignore=") for tests in extras.TESTS.values() for each in tests]

    assert extras.TESTS.keys() | extras.NOT_FOR_USERS == PROJECT["optional-dependencies"].keys()
    assert [each for each in paths if not (ROOT / each).exists()] == []


@pytest.mark.parametrize("kind", ["wheel", "sdist"])
def test_the_example_runs_from_a_package(laptop, tmp_path, kind):
    uv("build", f"--{kind}", "--out-dir", tmp_path, ROOT)
    install(laptop, *tmp_path.glob("quorate-*"))

    assert "aiohttp" not in follow_the_readme(laptop)


def test_the_example_runs_from_a_clone_without_links(laptop, tmp_path):
    clone = tmp_path / "clone"
    subprocess.run(["git", "clone", "-q", "-c", "core.symlinks=false", ROOT, clone], check=True)
    assert (clone / "quorate/node").is_file()
    install(laptop, clone)

    follow_the_readme(laptop)


def test_the_example_runs_while_port_5000_is_taken(laptop):
    laptop.take_port()

    assert "port 5000 is in use" in follow_the_readme(laptop)


@pytest.mark.long
@needs_oldest_python
def test_the_example_runs_with_the_lowest_versions_and_the_node_asks_for_newer_ones(laptop):
    install(laptop, ROOT, *lowest())

    assert "pip install 'aiohttp>=3.14'" in follow_the_readme(laptop)


@pytest.mark.long
@needs_oldest_python
@pytest.mark.timeout(1200)
def test_the_tests_pass_with_the_lowest_versions(tmp_path):
    uv("pip", "install", "--target", tmp_path, *lowest())
    options = ("-q", "-p", "no:cacheprovider", "--suite=quick,slow", "-k", f"not {NEEDS_NEW_NODE}")
    options += NEEDS_NEW_PYDANTIC

    done = subprocess.run(
        [sys.executable, "-m", "pytest", *options, *(f"tests/{each}" for each in WITH_LOWEST)],
        cwd=ROOT,
        env=os.environ | {"PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize(
    "application",
    ["apache-superset==6.1.0", f"apache-airflow[celery]==3.0.1 {AIRFLOW}"],
    ids=["Superset", "Airflow"],
)
def test_an_application_resolves_beside_quorate(application):
    wanted = "\n".join([*application.split(), f"quorate[celery] @ {ROOT.as_uri()}"])

    resolved = uv("pip", "compile", "--python-version=3.11", "-", given=wanted)

    assert "pysyncobj==" in resolved
