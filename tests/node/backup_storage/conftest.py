"""Keys, and an environment in which boto3 can reach only this host."""

import os

import pyrage
import pytest

from benchmarks.s3_server import variables_for
from tests.ports import next_port


@pytest.fixture(autouse=True)
def _no_store(monkeypatch, command_line):
    """Replace the user's settings for S3 by a local endpoint at which nothing listens."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
        command_line.environment.pop(name)
    variables = variables_for(f"http://127.0.0.1:{next_port()}")
    command_line.environment |= variables
    for name, value in variables.items():
        monkeypatch.setenv(name, value)


@pytest.fixture
def key(tmp_path):
    """A public key, whose private key is in the file `key`."""
    identity = pyrage.x25519.Identity.generate()
    (tmp_path / "key").write_text(f"# A comment.\n{identity}\n")
    return str(identity.to_public())
