"""Programs as people write them. Each case is a bug report about another task queue."""

from __future__ import annotations

import asyncio
import functools
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from quorate import (
    BlockingClient,
    BlockingHandle,
    Context,
    TaskFailed,
    Worker,
    WorkerSettings,
    task,
)
from quorate.testing import MemoryCluster
from tests.conftest import CommandLine
from tests.waiting import until

pytestmark = pytest.mark.slow

END_SECONDS = 30.0


def output_of(worker: subprocess.Popen[str]) -> str:
    """Stop a worker, and return its output."""
    worker.terminate()
    return worker.communicate(timeout=END_SECONDS)[0]


# celery/celery#4326: by default, `logging.config` disables all existing loggers.
CONFIGURES_LOGGING = """
import logging.config
from quorate import Context, task

logging.config.dictConfig({
    "version": 1,
    "handlers": {"console": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["console"], "level": "INFO"},
})

@task("pay", max_attempts=1)
def pay(context: Context) -> None:
    raise ValueError("declined")

@task("count", process=True)
def count(context: Context) -> None:
    context.log.info("counting")
"""


def test_a_module_that_configures_logging_hides_no_failure(
    quorate_cluster: MemoryCluster, command_line: CommandLine
) -> None:
    (command_line.directory / "payments.py").write_text(CONFIGURES_LOGGING)

    with (
        command_line.running("worker", "payments", "--url", quorate_cluster.url) as worker,
        BlockingClient(quorate_cluster.url) as client,
    ):
        client.submit("count").result(timeout=END_SECONDS)
        with pytest.raises(TaskFailed):
            client.submit("pay", max_attempts=1).result(timeout=END_SECONDS)
        written = output_of(worker)

    assert "of type pay failed in attempt 1" in written
    assert "counting" in written


# celery/kombu#1679: a decorator returns the coroutine of an `async def` without awaiting it.
def traced(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        return function(*args, **kwargs)

    return call


@task("increment")
@traced
async def increment(_context: Context, number: int) -> int:
    await asyncio.sleep(0)
    return number + 1


begun, ended = threading.Event(), threading.Event()


@task("wait")
@traced
async def wait(_context: Context) -> None:
    begun.set()
    try:
        await asyncio.Event().wait()
    finally:
        ended.set()


def test_an_async_handler_may_have_any_decorator(quorate_cluster: MemoryCluster) -> None:
    quorate_cluster.serve(increment)

    with BlockingClient(quorate_cluster.url) as client:
        assert client.submit(increment, 1).result(timeout=END_SECONDS) == 2


def test_a_decorated_async_handler_can_be_cancelled(quorate_cluster: MemoryCluster) -> None:
    quorate_cluster.serve(wait)

    with BlockingClient(quorate_cluster.url) as client:
        handle = client.submit(wait)
        assert begun.wait(END_SECONDS)
        handle.cancel()
        assert ended.wait(END_SECONDS)


# saleor/saleor#3615: a generator as data for Celery is "not JSON serializable".
@task("pages")
def pages(_context: Context) -> Any:
    yield 1


@task("pages.async")  # type: ignore[type-var]
async def pages_async(_context: Context) -> AsyncIterator[int]:
    yield 1


@pytest.mark.parametrize("handler", [pages, pages_async])
def test_a_generator_is_refused_with_what_to_do(
    quorate_cluster: MemoryCluster, handler: Any
) -> None:
    quorate_cluster.serve(handler)

    with BlockingClient(quorate_cluster.url) as client:
        with pytest.raises(TaskFailed, match=r"generator' objects .*: make a list of it"):
            client.submit(handler).result(timeout=END_SECONDS)
        with pytest.raises(TypeError, match=r"generator' objects .*: make a list of it"):
            client.submit("echo", (number for number in range(3)))  # type: ignore[call-overload]


# Bogdanp/dramatiq#522: durations as `timedelta`.
@task("remind", timeout=timedelta(minutes=2), backoff={"initial": timedelta(seconds=90)})
def remind(_context: Context) -> None:
    pass


def test_a_duration_may_be_a_timedelta(quorate_cluster: MemoryCluster) -> None:
    quorate_cluster.serve(remind)

    with BlockingClient(quorate_cluster.url) as client:
        typed = client.submit(remind.using(delay=timedelta(hours=1))).task()
        by_name = client.submit("remind", delay=timedelta(hours=1)).task()

    for found in (typed, by_name):
        assert found["status"] == "scheduled"
        assert found["timeout"] == 120
        assert found["backoff"]["initial"] == 90


# coleifer/huey#487: cleanup in `atexit` hooks.
HOOK_BEFORE_CLIENT = """
import atexit, sys
from quorate import BlockingClient

atexit.register(lambda: print(client.submit("noop").status()))
client = BlockingClient(sys.argv[1])
client.health()
"""
FIRST_CALL_IN_HOOK = """
import atexit, sys
from quorate import BlockingClient

client = BlockingClient(sys.argv[1])
atexit.register(lambda: print(client.submit("noop").status()))
"""


@pytest.mark.parametrize(
    "program",
    # From 3.12 on, Python starts no threads in exit hooks.
    [HOOK_BEFORE_CLIENT, *[FIRST_CALL_IN_HOOK] * (sys.version_info < (3, 12))],
)
def test_an_exit_hook_may_submit_a_task(quorate_cluster: MemoryCluster, program: str) -> None:
    url = quorate_cluster.url.replace("127.0.0.1", "localhost")
    ended = subprocess.run(
        [sys.executable, "-c", program, url],
        capture_output=True,
        text=True,
        timeout=END_SECONDS,
        check=False,
    )

    assert (ended.stdout, ended.stderr) == ("pending\n", "")


# HEPData/hepdata#319: workers in a directory that was deleted.
def test_a_worker_runs_in_a_directory_that_was_deleted(
    quorate_cluster: MemoryCluster, tmp_path: Path
) -> None:
    (tmp_path / "release").mkdir()
    command = CommandLine.command("worker", "--url", quorate_cluster.url)
    with subprocess.Popen(
        ["/bin/sh", "-c", 'rmdir "$PWD" && exec "$@"', "sh", *command], cwd=tmp_path / "release"
    ) as worker:
        try:
            with BlockingClient(quorate_cluster.url) as client:
                assert client.submit("echo", 1).result(timeout=END_SECONDS) == 1
        finally:
            worker.terminate()


# coleifer/huey#436: one file that is imported under two names.
@pytest.fixture
def package(tmp_path: Path) -> Path:
    """A package whose modules import each other by their full names."""
    folder = tmp_path / "shop"
    folder.mkdir()
    head = "from quorate import Context, task\n"
    (folder / "mail.py").write_text(
        f'{head}@task("send")\ndef send(context: Context) -> str:\n    return "sent"\n'
    )
    (folder / "orders.py").write_text(
        f"from shop.mail import send\n{head}"
        '@task("order")\ndef order(context: Context) -> None: pass\n'
    )
    return folder


def test_a_file_may_be_imported_under_two_names(
    quorate_cluster: MemoryCluster, command_line: CommandLine, package: Path
) -> None:
    python_path = f"{package.parent}:{command_line.environment.get('PYTHONPATH', '')}"
    command_line.directory = package
    with (
        command_line.running(
            "worker", "mail", "orders", "--url", quorate_cluster.url, PYTHONPATH=python_path
        ),
        BlockingClient(quorate_cluster.url) as client,
    ):
        assert client.submit("send").result(timeout=END_SECONDS) == "sent"


# rq/rq#2135: "signal only works in main thread of the main interpreter".
@pytest.fixture
def worker_thread(quorate_cluster: MemoryCluster) -> Iterator[None]:
    """A worker in a thread, as in a web application."""
    ready = threading.Event()
    stops: list[Callable[[], object]] = []

    async def work() -> None:
        worker = Worker([increment], WorkerSettings(urls=quorate_cluster.url))
        stops.append(
            functools.partial(asyncio.get_running_loop().call_soon_threadsafe, worker.stop)
        )
        ready.set()
        await worker.run_until_signal()

    thread = threading.Thread(target=lambda: asyncio.run(work()))
    thread.start()
    ready.wait()
    yield
    stops[0]()
    thread.join()


@pytest.mark.usefixtures("worker_thread")
def test_a_worker_may_run_on_any_thread(quorate_cluster: MemoryCluster) -> None:
    with BlockingClient(quorate_cluster.url) as client:
        assert client.submit(increment, 1).result(timeout=END_SECONDS) == 2


# rq/rq#1758: the retry is lost together with the worker that ran the first attempt.
FLAKY = """
from quorate import Context, task

@task("flaky")
def flaky(context: Context) -> int:
    if context.attempt == 1:
        raise ConnectionError("try again")
    return context.attempt
"""


def test_a_retry_runs_though_the_worker_was_restarted(
    quorate_cluster: MemoryCluster, command_line: CommandLine
) -> None:
    (command_line.directory / "work.py").write_text(FLAKY)
    command = ("worker", "work", "--url", quorate_cluster.url)

    with BlockingClient(quorate_cluster.url) as client:
        handle: BlockingHandle[Any] = client.submit("flaky", backoff={"initial": 0.5})
        with command_line.running(*command):
            until(lambda: handle.status() == "retrying")
        with command_line.running(*command):
            assert handle.result(timeout=END_SECONDS) == 2


# rq/rq#802: handlers that submit themselves again when their worker stops.
SUBMITS_ITSELF = """
import asyncio
from quorate import Client, Context, task

@task("crawl")
async def crawl(context: Context, url: str) -> None:
    context.progress("begun")
    try:
        await asyncio.Event().wait()
    except asyncio.CancelledError:
        async with Client(url) as client:
            await client.submit("crawl", url, idempotency_key=f"{context.task_id} again")
        raise
"""


def test_a_handler_may_submit_itself_again_when_its_worker_stops(
    quorate_cluster: MemoryCluster, command_line: CommandLine
) -> None:
    (command_line.directory / "work.py").write_text(SUBMITS_ITSELF)
    options = ("--url", quorate_cluster.url, "--drain-seconds", "0")

    with BlockingClient(quorate_cluster.url) as client:
        handle = client.submit("crawl", quorate_cluster.url)
        with command_line.running("worker", "work", *options):
            until(lambda: handle.task()["progress"] == "begun")
        found = [(task["status"], task["attempts"]) for task in client.tasks(type="crawl")]

    assert found == [("pending", 0)] * 2


def test_a_pattern_of_queues_is_refused_before_any_advice(command_line: CommandLine) -> None:
    done = command_line.run("worker", "--queues", "mail,a*", "--check")

    (line,) = done.stderr.splitlines()
    assert done.returncode == 2
    assert "queues: each name must be 1 to 128 letters" in line
    assert "a*" in line
