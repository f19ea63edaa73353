"""The tests that `test_windows.py` runs on Windows, beside the README's `my_tasks.py`."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from celery import Celery
from freezegun import freeze_time
from my_tasks import greet

from quorate import BlockingClient, Client, QuorateError, Worker, WorkerSettings, task
from quorate.conversion.values import plain

QUORATE = (sys.executable, "-m", "quorate")


@task(process=True)
def measure(text: str) -> int:
    return len(text)


def quorate(*arguments, status=0):
    done = subprocess.run([*QUORATE, *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == status, done.stdout + done.stderr
    assert "Traceback" not in done.stderr
    return done.stderr if status else done.stdout


def test_the_example_of_the_readme_runs():
    done = subprocess.run([sys.executable, "my_tasks.py"], capture_output=True, check=True)

    assert (done.stdout, done.stderr) == (b"Hello World\r\n", b"")


async def test_the_client_works_on_the_default_event_loop():
    async with Client() as client:
        handle = await client.submit("my_tasks.greet", "Ada")

        assert await handle.result(timeout=60) == "Hello Ada"


def test_celery_sends_a_task():
    url = os.environ["QUORATE_URL"].replace("http", "quorate")

    with Celery(broker=url, backend=url) as app:
        app.send_task("from_celery")

    with BlockingClient() as client:
        (sent,) = client.tasks(queue="celery")
    assert sent["type"] == "from_celery"


def test_a_task_is_submitted_shown_and_replayed():
    submitted = json.loads(quorate("submit", "my_tasks.greet", '"Łucja"', "--wait", "--json"))

    assert submitted["result"] == "Hello Łucja"
    assert "completed" in quorate("task", submitted["id"])
    assert "Hello" in quorate("replay", submitted["id"], "my_tasks", "--yes")


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("--help", "submit"),
        ("cluster", "node1"),
        ("workers", "worker1"),
        ("queues pause idle", "idle"),
    ],
)
def test_a_command_works(command, expected):
    assert expected in quorate(*command.split())


def test_a_check_finds_a_task_without_a_handler():
    with BlockingClient() as client:
        client.submit("forgotten")

    done = subprocess.run([*QUORATE, "check", "my_tasks"], capture_output=True, check=False)

    assert b"forgotten: no_handler" in done.stdout


def test_the_doctor_writes_a_bundle():
    subprocess.run([*QUORATE, "doctor", "--bundle", "bundle.json"], check=False)

    assert "node1" in Path("bundle.json").read_text()


def test_every_other_command_can_be_loaded():
    from quorate.node import commands  # noqa: PLC0415 - This import is tested too.

    for name in commands.COMMANDS.keys() - commands.POSIX_COMMANDS - {"codegen"}:
        assert commands.quorate.main([name, "--help"], standalone_mode=False) == 0


def test_codegen_can_be_loaded():
    pytest.importorskip("pydantic_core", reason="Wine 8 cannot load it", exc_type=ImportError)

    assert "TypeScript" in quorate("codegen", "--help")


def test_events_are_followed():
    task_id = greet.submit("Ada").id
    command = [*QUORATE, "events", "--from-start", "--json", "--task", task_id]

    with subprocess.Popen(command, stdout=subprocess.PIPE) as events:
        first = events.stdout.readline().decode()
        events.kill()

    assert task_id in first


def test_a_backup_brings_a_deleted_task_back():
    with BlockingClient() as client:
        task_id = client.submit("unserved", "a\r\n\x1a" * 500).id
        quorate("backup", "all.backup")
        quorate("cancel", task_id)
        quorate("delete", task_id)

        quorate("resubmit", "all.backup")

        assert client.task(task_id)["data"] == "a\r\n\x1a" * 500


def test_an_absent_node_is_explained():
    url = f"http://127.0.0.1:{os.environ['FREE_PORT']}"

    assert "connection refused" in quorate("tasks", "--url", url, "--patience", "0", status=1)


@pytest.mark.parametrize("name", ["up", "node", "worker", "gateway", "chaos", "lab"])
def test_a_server_points_to_docker_or_wsl(name):
    assert quorate(name, status=2) == (
        f"quorate: the command {name} needs Linux or macOS: on Windows, use Docker or WSL\n"
    )


async def test_a_worker_in_a_program_points_to_docker_or_wsl():
    worker = Worker([greet], WorkerSettings(urls=os.environ["QUORATE_URL"]))

    with pytest.raises(QuorateError, match="Docker or WSL"):
        await worker.run_until_signal()


def test_the_fixture_runs_a_handler_that_wants_a_process(quorate_cluster):
    quorate_cluster.serve(measure)

    assert measure.submit("x" * 3_000_000).result(timeout=60) == 3_000_000


def test_the_fixture_runs_while_the_time_is_frozen(quorate_cluster):
    with freeze_time("2040-01-01"):
        quorate_cluster.serve(greet)

        assert greet.submit("Ada").result(timeout=60) == "Hello Ada"


@pytest.mark.skipif(os.name != "nt", reason="only there is a Path one of Windows")
def test_a_relative_path_is_sent_with_slashes():
    paths = [Path("in", "a.csv"), Path("C:/in")]

    assert plain(paths) == ["in/a.csv", "C:\\in"]
