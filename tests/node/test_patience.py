"""How long a client waits for a cluster without a quorum: one of three nodes runs."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from quorate import BlockingClient, NoQuorum
from tests.conftest import CommandLine

# The client's timeout plus this margin must stay below the node's own timeout of five seconds.
SLACK_SECONDS = 1.4


@pytest.mark.slow
def test_a_call_without_a_quorum_ends_with_the_patience(
    command_line: CommandLine, free_port: int, tmp_path: Path
) -> None:
    members = ",".join(f"node{n}=127.0.0.1:{free_port + n}" for n in (1, 2, 3))
    http = f"127.0.0.1:{free_port}"
    options = ("--id", "node1", "--cluster", members, "--http", http, "--data", str(tmp_path / "d"))
    with command_line.running("node", *options) as node:
        assert node.stdout is not None
        assert "serving HTTP" in next(line for line in node.stdout if "serving" in line)
        with BlockingClient(f"http://{http}", patience_seconds=1.5) as client:
            started = time.monotonic()
            with pytest.raises(NoQuorum, match="no leader with a majority"):
                client.submit("noop")
            elapsed = time.monotonic() - started

    assert 1 < elapsed < 1.5 + SLACK_SECONDS
