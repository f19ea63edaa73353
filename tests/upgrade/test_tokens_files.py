"""A tokens file that a release has written gives the same rights today."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from quorate import BlockingClient
from quorate.testing.cluster import MemoryCluster
from tests.upgrade.released import LAST, program

ROOT = Path(__file__).parents[2]


# Tokens exist since 0.2.0, and can expire since 0.4.0.
@pytest.mark.parametrize(
    "release",
    [*(pytest.param(each, marks=pytest.mark.long) for each in ("0.2.0", "0.4.0")), LAST],
    indirect=True,
)
def test_a_released_tokens_file_works_unchanged(release, released_root, tmp_path):
    arguments = ["token", "new", "shop", "--role", "submit", "--role", "read", "--queue", "a.*"]
    dated = ["--expires", "2100-01-01"] if release != "0.2.0" else []
    command = [sys.executable, "-m", *program(released_root), *arguments, *dated]
    done = subprocess.run(command, capture_output=True, text=True, check=True, cwd=ROOT)
    (tmp_path / "tokens.toml").write_text(done.stdout)
    (token,) = re.findall(r"quorate_\S+", done.stderr)

    with (
        MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster,
        BlockingClient(cluster.url, token=token) as client,
    ):
        access = client.call("access")

    rights = {"name": "shop", "roles": ["read", "submit"], "queues": ["a.*"]}
    assert rights.items() <= access.items()
