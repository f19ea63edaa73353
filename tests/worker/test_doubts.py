"""If a task's data has two meanings, the task shows the warning."""

import asyncio
import json
import threading
import traceback

import pytest

from quorate import BlockingClient, Context, TaskFailed, task

DOUBT = "the parameter 'template' gets the context, but may be meant for data"
SHIFTED = {"name": "Hello {}", "address": "Ann", "extra": "ann@example.com"}


@task("send", max_attempts=2, backoff={"initial": 0.001})
def send(template, name, address, extra=None):
    return [template.format(name), address, extra]


@task("send.garbled")
def garbled(template, name, address, extra=None):
    return f"{template} {name} {address} {extra}"


@task("send.process", process=True)
def in_process(template, name, address, extra=None):
    return f"{template} {name} {address} {extra}"


@task("send.workflow")
async def workflow(template, name, address, extra=None):
    await template.sleep("rest", 0.001)
    return await template.step("send", lambda: f"{name} {address} {extra}")


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as made:
        yield made


def test_the_failure_shows_the_warning(quorate_cluster):
    quorate_cluster.serve(handler := task("send", **send.options)(send.function))
    with pytest.warns(UserWarning, match=DOUBT):
        handle = handler.submit(*SHIFTED.values())

    with pytest.raises(TaskFailed, match="no attribute 'format'") as failed:
        handle.result(timeout=60)

    assert "".join(traceback.format_exception(failed.value)).count(f"Warning: send: {DOUBT}") == 1


@pytest.mark.slow
def test_the_command_line_shows_the_warning(quorate_cluster, client, command_line):
    quorate_cluster.serve(send)
    ended = client.submit("send", SHIFTED).ended(timeout=60)

    done = command_line.run("task", ended["id"], "--url", quorate_cluster.url)
    submit = ("submit", "send", json.dumps(SHIFTED), "--wait", "--url", quorate_cluster.url)

    assert f"warning: send: {DOUBT}" in done.stdout
    assert f"warning: send: {DOUBT}" in command_line.run(*submit).stderr


@pytest.mark.parametrize(
    "handler", [garbled, workflow, pytest.param(in_process, marks=pytest.mark.slow)]
)
def test_each_task_has_the_warning_when_it_ends(quorate_cluster, client, handler):
    quorate_cluster.serve(handler)

    for handle in [client.submit(handler.name, SHIFTED) for _ in range(10)]:
        ended = handle.ended(timeout=60)

        assert [DOUBT in each for each in ended["warnings"]] == [True]
        assert ended["status"] == "completed"
        assert (ended["step_counts"] is not None) == (handler is workflow)


def test_data_with_one_meaning_causes_no_warning(quorate_cluster):
    quorate_cluster.serve(send)

    ended = send.submit("Hello {}", "Ann", "ann@example.com", None).ended(timeout=60)

    assert (ended["status"], ended["warnings"]) == ("completed", [])


def test_an_object_that_may_be_a_wrapper_causes_a_warning(quorate_cluster, client):
    @task("hook")
    def hook(payload: dict):
        return payload.get("id")

    quorate_cluster.serve(hook)

    (warning,) = client.submit("hook", {"payload": {"id": 7}}).ended(timeout=60)["warnings"]

    assert "'payload' of 'hook' gets all of the data" in warning


def test_a_task_with_a_warning_is_cancelled_like_any_other(quorate_cluster, client):
    waits = threading.Event()

    @task("hang", backoff={"initial": 0.001})
    async def hang(template, name):
        if Context.current().attempt == 1:
            raise ValueError(template, name)
        waits.set()
        await asyncio.Event().wait()

    quorate_cluster.serve(hang)
    handle = client.submit("hang", "Ann")
    assert waits.wait(60)

    handle.cancel()

    ended = handle.ended(timeout=60)
    assert (ended["status"], ended["deliveries"], len(ended["warnings"])) == ("cancelled", 2, 1)
