"""`manage.py quorate_worker` runs the tasks of the project in a separate process."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from shop import tasks
from shop.models import Order

from quorate import BlockingClient
from quorate.node.testing.cluster import MemoryCluster

pytestmark = pytest.mark.integration

MANAGE = (sys.executable, str(Path(__file__).parent / "manage.py"), "quorate_worker")
TIMEOUT_SECONDS = 60


@pytest.fixture
def environment(shop: MemoryCluster, database: str) -> dict[str, str]:
    """The variables for the project's settings, without the caller's own settings of workers."""
    others = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
    return {**others, "SHOP_CLUSTER": shop.url, "SHOP_DATABASE": database}


def test_it_runs_tasks_until_sigterm(
    shop: MemoryCluster, environment: dict[str, str], finish: Callable[[Any], Any]
) -> None:
    order = Order.objects.create(item="tea")
    command = [*MANAGE, "--name", "packer", "--slots", "2"]
    with subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, text=True) as process:
        try:
            confirmed = finish(tasks.confirm.enqueue(order.pk))
            counted = finish(tasks.count_orders.enqueue())
            with BlockingClient(shop.url) as client:
                (worker,) = client.workers()
            process.send_signal(signal.SIGTERM)
            _, log = process.communicate(timeout=TIMEOUT_SECONDS)
        finally:
            process.kill()

    assert confirmed.return_value == {"confirmed": "tea", "note": ""}
    assert counted.return_value == 1
    assert (worker["name"], worker["slots"]) == ("packer", 2)
    assert worker["queues"] == ["default", "reports"]
    assert confirmed.worker_ids == [worker["id"]]
    assert process.returncode == 0, log
    assert "deregistered" in log


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--slots", "0"], "Invalid value for '--slots'"),
        (["--backend", "other"], "TASKS['other']: The connection 'other' doesn't exist"),
    ],
)
def test_wrong_options_are_refused_in_a_sentence(
    environment: dict[str, str], arguments: list[str], message: str
) -> None:
    done = subprocess.run(
        [*MANAGE, *arguments],
        env=environment,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )

    assert done.returncode > 0
    assert message in done.stderr
    assert "Traceback" not in done.stderr
