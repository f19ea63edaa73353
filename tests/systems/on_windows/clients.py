"""Clients, commands and the fixture, beside the README's `my_tasks.py`."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from celery import Celery
from console import Console, free_port, run, until
from freezegun import freeze_time
from my_tasks import greet

from quorate import BlockingClient, Client, task
from quorate.conversion.values import plain

QUORATE = (sys.executable, "-m", "quorate")


@task(process=True)
def measure(text: str) -> tuple[int, int]:
    return len(text), os.getpid()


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


def test_every_command_can_be_loaded():
    from quorate.cli import commands  # noqa: PLC0415 - This import is tested too.

    for name in commands.COMMANDS:
        assert commands.quorate.main([name, "--help"], standalone_mode=False) == 0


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
    url = f"http://127.0.0.1:{free_port()}"

    assert "connection refused" in quorate("tasks", "--url", url, "--patience", "0", status=1)


@pytest.mark.parametrize("name", ["chaos", "lab"])
def test_an_experiment_points_to_docker_or_wsl(name):
    assert quorate(name, status=2) == (
        f"quorate: the command {name} needs Linux or macOS: on Windows, use Docker or WSL\n"
    )


@pytest.mark.parametrize("options", [{}, {"processes": True}])
def test_the_fixture_uses_a_process_only_if_it_is_asked_to(quorate_cluster, options):
    quorate_cluster.serve(measure, **options)

    length, pid = measure.submit("x" * 3_000_000).result(timeout=120)

    assert length == 3_000_000
    assert (pid != os.getpid()) == bool(options)


def test_the_fixture_runs_while_the_time_is_frozen(quorate_cluster):
    with freeze_time("2040-01-01"):
        quorate_cluster.serve(greet)

        assert greet.submit("Ada").result(timeout=60) == "Hello Ada"


def test_a_relative_path_is_sent_with_slashes():
    paths = [Path("in", "a.csv"), Path("C:/in")]

    assert plain(paths) == ["in/a.csv", "C:\\in"]


@pytest.mark.parametrize("wait", ["unserved.submit(1).result()", "list(unserved.map([1, 2]))"])
def test_ctrl_c_ends_a_wait_for_results(wait, tmp_path):
    queue = tmp_path.name
    program = f"import quorate\n@quorate.task(queue={queue!r})\ndef unserved(n): ...\n{wait}"
    (tmp_path / "waits.py").write_text(program)

    with Console("python waits.py", tmp_path) as console, BlockingClient() as client:
        until(lambda: list(client.tasks(queue=queue)))
        console.press_ctrl_c()

        console.wait_for("KeyboardInterrupt")


@pytest.mark.parametrize("typed", [r"""'"a  \"b\" ł"'""", r'"\"a  \\\"b\\\" ł\""'])
def test_json_arrives_from_cmd_in_both_kinds_of_quotes(typed):
    output = run(f"quorate submit my_tasks.greet {typed} --wait --json")

    assert json.loads(output)["data"] == 'a  "b" ł'


def test_a_reader_that_stops_early_is_no_error():
    read_end, write_end = os.pipe()
    os.close(read_end)

    with os.fdopen(write_end, "wb") as pipe:
        command = [*QUORATE, "cluster", "--json"]
        done = subprocess.run(command, stdout=pipe, stderr=subprocess.PIPE, check=False)

    assert (done.returncode, done.stderr) == (0, b"")


def test_a_backup_to_nul_is_not_printed():
    assert quorate("backup", "NUL").startswith("NUL: ")
