"""The command line names a pause, and the commands that it advises end it."""

import asyncio
import re
import shlex

import pytest

from quorate import BlockingClient, Client
from quorate.cli.commands import waiting
from tests.paused_workflows import ERROR, pause
from tests.waiting import until

pytestmark = pytest.mark.slow


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield client


@pytest.fixture
def run(quorate_cluster, command_line):
    return lambda line: command_line.run(*shlex.split(line), "--url", quorate_cluster.url)


@pytest.fixture
def paused(quorate_cluster):
    async def make(queue, **options):
        async with Client(quorate_cluster.url) as client:
            return await pause(client, queue, **options)

    return lambda queue="shop", **options: asyncio.run(make(queue, **options))


def advised(text, ending=""):
    return re.search(rf": quorate (resume .*{ending})$", text, re.MULTILINE)[1]


def test_the_errors_advise_a_command_that_resumes_only_the_paused_tasks(client, run, paused):
    task_id = paused()
    dead = client.submit("order")
    (lease,) = client.lease(client.register()["worker_id"], wait=5)
    error = f"StepFailed: step 'ship#1' failed: {ERROR}"
    client.fail(dead.id, lease["lease_token"], error, retry=False)

    shown = run("errors")
    assert "step ship: 503" in shown.stdout.partition("Paused, and waiting for a resume:")[2]
    assert advised(shown.stderr.splitlines()[-1]) == advised(run("errors --paused").stderr)
    assert run(advised(shown.stderr.splitlines()[-1])).returncode == 0

    until(lambda: client.task(task_id)["status"] == "pending")
    assert dead.status() == "failed"


@pytest.mark.parametrize("view", ["", "--steps", "--tree"])
def test_a_task_shows_the_pause_of_its_child_and_how_to_fail_it(client, run, paused, view):
    task_id = paused(child_queue="depot")
    child = client.task(task_id)["paused"]["workflow_id"]

    shown = run(f"task {task_id} {view}").stderr
    assert f"the step 'ship#1' of task {child} has paused after the error {ERROR!r}" in shown
    failed = run(advised(shown, "--fail .*"))

    assert re.search(r"\(paused\)\n +fail: +ship#1\n", failed.stderr)
    assert "MAY UNDO THE EARLIER STEPS" in failed.stderr
    assert [step["status"] for step in client.steps(child)] == ["failed"]


def test_lists_show_and_select_paused_tasks(client, run, paused):
    task_id = paused()
    client.submit("other")

    _, row = run("tasks --paused").stdout.splitlines()

    assert (row.split()[0], "blocked (paused)" in row) == (task_id, True)
    assert f"paused after {ERROR}" in run(f"task {task_id} --steps").stdout


@pytest.mark.parametrize("command", ["task {} --wait", "step {} ship"])
def test_a_command_that_waits_names_the_pause(run, paused, command):
    task_id = paused()

    done = run(f"{command.format(task_id)} --wait-timeout {waiting.FIRST_SECONDS + 1}")

    assert f"quorate: the step 'ship#1' has paused after the error {ERROR!r}" in done.stderr
    assert (done.returncode, advised(done.stderr)) == (1, f"resume {task_id}")


def test_fail_needs_one_id(run):
    assert "--fail requires the ID of one workflow" in run("resume --all --fail ship").stderr
