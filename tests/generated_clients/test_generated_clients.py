"""Clients from openapi-generator work unchanged, and so do the examples of the guide.

`scripts/install-programs .venv long` installs the languages.
"""

import json
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from quorate import BlockingClient, task
from tests.manual.pages import blocks

HERE = Path(__file__).parent
GENERATOR = Path(sys.executable).with_name("openapi-generator-cli")
GUIDE = blocks("docs/guide/other-languages.md")
ADDRESS = "127.0.0.1:5000"  # The node of the guide.
SEEN = ["reports", {"file": "report-2030-01.pdf"}, "cancelled"]

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


def block(beginning):
    return next(text for _, text in GUIDE if text.startswith(beginning))


def output_of(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, done.stdout[-3_000:] + done.stderr[-3_000:]
    return done.stdout


def require(*programs):
    if missing := [Path(each).name for each in programs if shutil.which(each) is None]:
        pytest.skip(f"not installed: {', '.join(missing)}")


@task("reports.build", queue="reports")
def build(month: str) -> dict[str, str]:
    return {"file": f"report-{month}.pdf"}


@pytest.fixture
def url(quorate_cluster):
    """A node with a worker. The type has a queue, which no client names."""
    with BlockingClient(quorate_cluster.url) as client:
        client.call("set_type_options", {"options": {"reports.build": {"queue": "reports"}}})
    quorate_cluster.serve(build)
    return quorate_cluster.url


def generate(language, url, directory):
    require(GENERATOR, "java", language)
    command = block("openapi-generator-cli").replace(f"http://{ADDRESS}", url)
    command = command.replace("ruby", language).replace("quorate-client", str(directory))
    output_of(GENERATOR, *shlex.split(command)[1:])


def test_the_client_for_go(url, tmp_path):
    generate("go", url, tmp_path / "src" / "quorate")
    # Debian has the client's one dependency, so nothing is downloaded.
    variables = {
        "GO111MODULE": "off",
        "GOPATH": f"{tmp_path}:/usr/share/gocode",
        "CGO_ENABLED": "0",
    }

    printed = output_of("go", "run", HERE / "main.go", url, env=os.environ | variables)

    assert json.loads(printed) == SEEN


def test_the_client_for_php(url, tmp_path):
    generate("php", url, tmp_path)

    assert json.loads(output_of("php", HERE / "main.php", url, cwd=tmp_path)) == SEEN


def test_the_client_for_ruby_and_the_example_of_the_guide(url, tmp_path):
    generate("ruby", url, tmp_path)
    example = block("require").replace(ADDRESS, url.removeprefix("http://"))

    assert json.loads(output_of("ruby", "-Ilib", HERE / "main.rb", url, cwd=tmp_path)) == SEEN
    assert output_of("ruby", "-Ilib", "-e", example, cwd=tmp_path) == "report-2030-01.pdf\n"


def test_the_script_of_the_guide_runs_a_task(quorate_cluster, command_line):
    require("php")
    (command_line.directory / "report.php").write_text(block("<?php"))
    worker, url = shlex.split(block("quorate worker"))[1:], quorate_cluster.url

    with command_line.running(*worker, "--url", url), BlockingClient(url) as client:
        assert client.submit("reports.build", {"month": "2030-01"}).result(timeout=60) == SEEN[1]
