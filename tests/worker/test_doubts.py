"""If a task's data has two meanings, the task shows the warning."""

import asyncio
import json
import threading
import traceback

import pytest

from quorate import BlockingClient, Context, TaskFailed, task

pytestmark = pytest.mark.slow

DOUBT = "the parameter 'payload' of 'hook' gets all of the data"
WRAPPED = {"payload": {"id": 7}}


@task("hook", max_attempts=2, backoff={"initial": 0.001})
def failing(payload: dict):
    return payload["id"]


@task("hook")
def plain(payload: dict):
    return payload.get("id")


@task("hook", process=True)
def in_process(payload: dict):
    return payload.get("id")


@task("hook")
async def workflow(context, payload: dict):
    await context.sleep("rest", 0.001)
    return await context.step("send", lambda: payload.get("id"))


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as made:
        yield made


def test_the_failure_shows_the_warning(quorate_cluster, client):
    quorate_cluster.serve(failing)
    handle = client.submit("hook", WRAPPED)

    with pytest.raises(TaskFailed, match="KeyError") as failed:
        handle.result(timeout=60)

    assert "".join(traceback.format_exception(failed.value)).count(f"Warning: {DOUBT}") == 1


def test_the_command_line_shows_the_warning(quorate_cluster, client, command_line):
    quorate_cluster.serve(failing)
    ended = client.submit("hook", WRAPPED).ended(timeout=60)

    done = command_line.run("task", ended["id"], "--url", quorate_cluster.url)
    submit = ("submit", "hook", json.dumps(WRAPPED), "--wait", "--url", quorate_cluster.url)

    assert f"warning: {DOUBT}" in done.stdout
    assert f"warning: {DOUBT}" in command_line.run(*submit).stderr


@pytest.mark.parametrize(
    "handler", [plain, workflow, pytest.param(in_process, marks=pytest.mark.slow)]
)
def test_each_task_has_the_warning_when_it_ends(quorate_cluster, client, handler):
    quorate_cluster.serve(handler)

    for handle in [client.submit(handler.name, WRAPPED) for _ in range(10)]:
        ended = handle.ended(timeout=60)

        assert [DOUBT in each for each in ended["warnings"]] == [True]
        assert ended["status"] == "completed"
        assert (ended["step_counts"] is not None) == (handler is workflow)


def test_data_with_one_meaning_causes_no_warning(quorate_cluster):
    quorate_cluster.serve(failing)

    ended = failing.submit({"id": 7}).ended(timeout=60)

    assert (ended["status"], ended["warnings"]) == ("completed", [])


def test_a_task_with_a_warning_is_cancelled_like_any_other(quorate_cluster, client):
    waits = threading.Event()

    @task("hang", backoff={"initial": 0.001})
    async def hang(payload: dict):
        if Context.current().attempt == 1:
            raise ValueError(payload)
        waits.set()
        await asyncio.Event().wait()

    quorate_cluster.serve(hang)
    handle = client.submit("hang", WRAPPED)
    assert waits.wait(60)

    handle.cancel()

    ended = handle.ended(timeout=60)
    assert (ended["status"], ended["deliveries"], len(ended["warnings"])) == ("cancelled", 2, 1)
