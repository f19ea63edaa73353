"""Clients from openapi-generator work unchanged, with the script of the guide as their worker.

`scripts/install-programs .venv integrations` installs the languages.
"""

import json
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from quorate import BlockingClient
from tests.conftest import CommandLine, one_node
from tests.manual.pages import blocks

HERE = Path(__file__).parent
GENERATOR = Path(sys.executable).with_name("openapi-generator-cli")
GUIDE = blocks("docs/guide/other-languages.md")
ADDRESS = "127.0.0.1:5000"  # The node of the guide.
SEEN = ["reports", {"file": "report-2030-01.pdf"}, "cancelled"]

pytestmark = [
    pytest.mark.integration,
    pytest.mark.timeout(300),
    pytest.mark.skipif(
        not all(map(shutil.which, (GENERATOR, "java", "go", "php", "ruby"))),
        reason="openapi-generator, Java, Go, PHP or Ruby is missing",
    ),
]


def block(beginning):
    return next(text for _, text in GUIDE if text.startswith(beginning))


def output_of(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, done.stdout[-3_000:] + done.stderr[-3_000:]
    return done.stdout


@pytest.fixture(scope="module")
def url(tmp_path_factory, command_server):
    """A node, and the guide's worker. The type has a queue, which no client names."""
    command_line = CommandLine(tmp_path_factory.mktemp("cluster"), command_server)
    (command_line.directory / "report.php").write_text(block("<?php"))
    worker = shlex.split(block("quorate worker"))[1:]
    with one_node(command_line) as (url,), BlockingClient(url) as client:
        client.call("set_type_options", {"options": {"reports.build": {"queue": "reports"}}})
        with command_line.running(*worker, "--url", url, "--queues", "reports"):
            yield url


def generate(language, url, directory):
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
