"""What `quorate task` shows about a failed task."""

from __future__ import annotations

import json

import pytest

from quorate import BlockingClient
from quorate.testing.cluster import MemoryCluster
from quorate.worker.context import Context
from quorate.worker.tasks import task
from tests.conftest import CommandLine

pytestmark = pytest.mark.slow


class CardDeclined(Exception):
    code = 0


@task("pay", max_attempts=1)
def pay(_context: Context, message: str) -> None:
    error = CardDeclined(message)
    error.code = 402
    raise error


def test_a_failed_task_is_shown_with_its_traceback(
    quorate_cluster: MemoryCluster, command_line: CommandLine
) -> None:
    quorate_cluster.serve(pay)
    with BlockingClient(quorate_cluster.url) as client:
        task_id = client.submit(pay, "no \x1b[31mluck").id
    arguments = ("task", task_id, "--wait", "--url", quorate_cluster.url)

    text = command_line.run(*arguments).stdout
    told = json.loads(command_line.run(*arguments, "--json").stdout)

    _, _, raised = text.partition(f"\n\nattempt 1 failed with {__name__}.CardDeclined\n")
    assert raised.startswith("code  402\nTraceback (most recent call last):\n")
    assert raised.endswith("CardDeclined: no \\x1b[31mluck\n")
    assert "\x1b" not in text
    assert told["exceptions"][0]["attributes"] == {"code": 402}
