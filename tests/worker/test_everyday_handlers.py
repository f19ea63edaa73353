"""Handlers that do everyday things, such as forking and printing, in a real worker process."""

from __future__ import annotations

import os
import select
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from quorate import BlockingClient, BlockingHandle, Context, StepFailed, task
from quorate.testing import MemoryCluster
from tests.waiting import until
from tests.worker import forking_handlers

pytestmark = pytest.mark.slow

END_SECONDS = 30.0
ROOT = Path(__file__).resolve().parents[2]


@contextmanager
def worker_process(url: str, *options: str) -> Iterator[subprocess.Popen[str]]:
    """Run a worker with the handlers of this test, and stop it at the end."""
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    environment.pop("PYTHONUNBUFFERED", None)
    command = [sys.executable, "-P", "-m", "quorate", "worker", forking_handlers.__name__]
    with subprocess.Popen(
        [*command, "--url", url, *options],
        cwd="/",  # Its handler processes must import this Quorate, not an installed one.
        env=environment,
        stdout=subprocess.PIPE,
        text=True,
    ) as worker:
        try:
            yield worker
        finally:
            worker.terminate()
            worker.communicate(timeout=END_SECONDS)


def test_a_handler_may_use_a_pool_of_forked_processes(quorate_cluster: MemoryCluster) -> None:
    with (
        worker_process(quorate_cluster.url) as worker,
        BlockingClient(quorate_cluster.url) as client,
    ):
        results = [
            client.submit(forking_handlers.pool, [-1, 2]).result(timeout=END_SECONDS)
            for _ in range(3)
        ]
        has_defaults = client.submit(forking_handlers.has_default_signals).result(
            timeout=END_SECONDS
        )
        status = worker.poll()

    assert results == [[1, 2]] * 3
    assert has_defaults
    assert status is None


def stop_service(worker: subprocess.Popen[str]) -> int:
    """Send SIGTERM to the worker and all its descendants, as systemd does by default."""
    for pid in [worker.pid, *descendants(worker.pid)]:
        os.kill(pid, signal.SIGTERM)
    return worker.wait(timeout=END_SECONDS)


def descendants(pid: int) -> list[int]:
    children = [
        int(child)
        for listed in Path(f"/proc/{pid}/task").glob("*/children")
        for child in listed.read_text().split()
    ]
    return [each for child in children for each in (child, *descendants(child))]


def until_begun(handle: BlockingHandle[Any]) -> None:
    until(lambda: handle.task()["progress"] == "begun")


def test_a_run_in_a_process_may_finish_when_the_whole_service_is_stopped(
    quorate_cluster: MemoryCluster,
) -> None:
    with (
        worker_process(quorate_cluster.url) as worker,
        BlockingClient(quorate_cluster.url) as client,
    ):
        handle = client.submit(forking_handlers.works.using(max_attempts=1), 0.5)
        until_begun(handle)

        assert stop_service(worker) == 0
        assert handle.result(timeout=END_SECONDS) == "done"


@pytest.mark.parametrize(
    "handler",
    [
        forking_handlers.runs_program,
        pytest.param(forking_handlers.runs_program_in_process, marks=pytest.mark.long),
        pytest.param(forking_handlers.runs_program_in_step, marks=pytest.mark.long),
        pytest.param(forking_handlers.runs_program_in_group, marks=pytest.mark.long),
        pytest.param(forking_handlers.runs_program_that_catches_signals, marks=pytest.mark.long),
    ],
)
def test_a_run_whose_program_is_stopped_with_the_service_is_not_charged(
    quorate_cluster: MemoryCluster, handler: Any
) -> None:
    with (
        worker_process(quorate_cluster.url) as worker,
        BlockingClient(quorate_cluster.url) as client,
    ):
        handle = client.submit(handler, 600)
        until_begun(handle)
        until(lambda: len(descendants(worker.pid)) >= 1 + handler.in_process)

        assert stop_service(worker) == 0
        found = handle.task()
        assert (found["status"], found["attempts"]) == ("pending", 0)
        assert {each["status"] for each in handle.steps()} <= {"open"}


def test_a_step_whose_program_alone_is_stopped_fails(quorate_cluster: MemoryCluster) -> None:
    @task("stopped", max_attempts=1)
    def stopped(context: Context) -> str:
        try:
            context.step("run", subprocess.check_call, ["sh", "-c", "kill $$"]).result()
        except StepFailed as failure:
            return failure.exception_type
        return "completed"

    quorate_cluster.serve(stopped)

    assert stopped.submit().result(timeout=END_SECONDS) == "subprocess.CalledProcessError"


def test_a_thread_that_prints_does_not_disturb_the_exit(quorate_cluster: MemoryCluster) -> None:
    with (
        worker_process(quorate_cluster.url, "--drain-seconds", "0.1") as worker,
        BlockingClient(quorate_cluster.url) as client,
    ):
        handle = client.submit(forking_handlers.chatters)
        until_begun(handle)

        assert stop_service(worker) == 0
        assert handle.status() == "pending"


@pytest.mark.parametrize(
    "handler",
    [
        pytest.param(forking_handlers.prints, marks=pytest.mark.long),
        forking_handlers.prints_in_process,
    ],
)
def test_a_printed_line_arrives_while_the_handler_runs(
    quorate_cluster: MemoryCluster, handler: Any
) -> None:
    with (
        worker_process(quorate_cluster.url, "--drain-seconds", "0") as worker,
        BlockingClient(quorate_cluster.url) as client,
    ):
        client.submit(handler, "Hello")

        assert worker.stdout is not None
        assert select.select([worker.stdout], [], [], END_SECONDS)[0]
        assert worker.stdout.readline() == "Hello\n"
