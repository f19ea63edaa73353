"""Quorate as the README's example uses it: `def` handlers, `BlockingClient` and default settings.

This file must also work with the last release.
"""

from __future__ import annotations

import signal
import sys
import time
from importlib.metadata import version
from pathlib import Path
from typing import Any

from comparison import task_log
from comparison.processes import HOST
from comparison.queues import BaseQueue
from comparison.task_log import Invoice, Order

from quorate import BlockingClient, task
from quorate.base import compiled


@task
def note(number: int, text: str) -> int:
    return task_log.note(number, text)


@task
def bill(number: int, order: Order) -> Invoice:
    return task_log.bill(number, order)


class Queue(BaseQueue):
    """The first port is the leader's."""

    stops_workers_with = signal.SIGTERM  # They return their tasks at once.
    style = "`def`, `BlockingClient`"

    @property
    def urls(self) -> list[str]:
        return [f"http://{HOST}:{port}" for port in self.ports]

    @property
    def handler(self) -> Any:
        return bill if self.is_typed else note

    def connect(self) -> str:
        self._blocking = BlockingClient(self.urls)
        form = "compiled" if compiled.is_compiled() else "interpreted"
        return f"Quorate {version('quorate')}: {form}, {self.style}"

    def close(self) -> None:
        self._blocking.close()

    def send(self, number: int) -> None:
        self._blocking.submit(self.handler, number, self.data)

    def send_and_wait(self, number: int) -> None:
        self._blocking.submit(self.handler, number, self.data).result()

    def send_batch(self, numbers: range) -> None:
        self._blocking.submit_many([self.handler.submission(each, self.data) for each in numbers])

    def purge(self) -> None:
        operation = self._blocking.purge_queue("default")
        while not self._blocking.operation(operation)["finished"]:
            time.sleep(0.02)

    def worker_command(self, number: int, workload: str) -> list[object]:
        command = [Path(sys.executable).with_name("quorate"), "worker", type(self).__module__]
        return [*command, "--name", f"{workload}-{number}", "--url", ",".join(self.urls)]
