"""What the real Sentry SDK reports of a worker's tasks. Its transport writes to a file."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from quorate import BlockingClient
from quorate.testing.cluster import MemoryCluster
from tests.tokens import write_tokens
from tests.waiting import until
from tests.worker.webhook_receiver import receiving

END_SECONDS = 60
KINDS = ("loop", "thread", "process")

SETUP = """
import json, logging, sentry_sdk
from sentry_sdk.integrations.logging import LoggingIntegration
from quorate.sentry import QuorateIntegration

class File(sentry_sdk.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            with open("events", "a") as events:
                events.write(json.dumps(event) + "\\n")

sentry_sdk.init(
    dsn="http://key@127.0.0.1:1/1",
    transport=File,
    auto_enabling_integrations=False,
    integrations=[LoggingIntegration(event_level=logging.ERROR), QuorateIntegration()],
)
sentry_sdk.set_tag("shop", "north")
"""

TASKS = """
import asyncio, os, sentry_sdk
from quorate import Retry, StepFailed, task

def work(context, what):
    sentry_sdk.add_breadcrumb(message=what, category="shop")
    if what == "succeed":
        sentry_sdk.set_user({"id": "ada"})
    elif what == "retry" and context.attempt == 1:
        raise Retry(after=0)
    elif what == "fail":
        raise ValueError("declined")
    elif what == "die":
        os._exit(3)
    elif what == "hang":
        context.progress("begun")

@task("loop")
async def on_loop(context, what):
    work(context, what)
    if what == "hang":
        await asyncio.Event().wait()

@task("thread")
def on_thread(context, what):
    work(context, what)
    if what == "hang":
        context.cancelled.wait()
        context.raise_if_cancelled()

@task("process", process=True)
def in_process(context, what):
    on_thread(context, what)

@task("flow")
def flow(context):
    context.sleep("rest", 0.05).result()
    try:
        context.step("charge", work, context, "fail").result()
    except StepFailed:
        pass
"""

MAIN = """
import asyncio, sys
from quorate import Worker, WorkerSettings
from shop import in_process

asyncio.run(Worker([in_process], WorkerSettings(urls=sys.argv[1])).run_until_signal())
"""


@pytest.fixture
def tokens(tmp_path):
    return write_tokens(tmp_path / "tokens.toml")


@pytest.fixture
def quorate_cluster(tmp_path, tokens, command_line):
    """A cluster on which workers have the least rights."""
    command_line.environment["QUORATE_TOKEN"] = tokens["work"]
    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
        yield cluster


@pytest.fixture
def client(quorate_cluster, command_line, tokens):
    (command_line.directory / "shop.py").write_text(TASKS)
    with BlockingClient(quorate_cluster.url, token=tokens["admin"]) as made:
        yield made


def run(client, kind, what):
    handle = client.submit(kind, what, max_attempts=2 if what == "retry" else 1)
    if what == "hang":
        until(lambda: handle.task()["progress"] == "begun")
        handle.cancel()
    return handle.ended(timeout=END_SECONDS)["id"]


def events_in(directory):
    return [json.loads(line) for line in (directory / "events").read_text().splitlines()]


def crumbs_of(event):
    return [each["message"] for each in event["breadcrumbs"]["values"]]


@pytest.mark.slow
def test_each_failure_is_reported_once_with_its_own_run_and_nothing_else_is(
    quorate_cluster, command_line, client
):
    (command_line.directory / "main.py").write_text(f"{SETUP}\nfrom shop import *")
    failed = {}

    with command_line.running("worker", "main", "--url", quorate_cluster.url, "--slots", "1"):
        for kind in KINDS:
            run(client, kind, "succeed")
            run(client, kind, "retry")
            failed[kind] = run(client, kind, "fail")
        died = run(client, "process", "die")
        for kind in KINDS:
            run(client, kind, "hang")

    *failures, death = events_in(command_line.directory)
    for kind, event in zip(KINDS, failures, strict=True):
        (raised,) = event["exception"]["values"]
        assert (raised["type"], raised["value"]) == ("ValueError", "declined")
        assert raised["stacktrace"]["frames"][-1]["function"] == "work"
        assert raised["stacktrace"]["frames"][-1]["vars"]["what"] == "'fail'"
        assert (event["tags"]["task_id"], event["tags"]["shop"]) == (failed[kind], "north")
        assert (event["transaction"], event.get("user"), crumbs_of(event)) == (kind, None, ["fail"])
    assert death["tags"]["task_id"] == died
    assert "exited with status 3" in death["exception"]["values"][0]["value"]


@pytest.mark.long
def test_each_failure_of_a_step_is_reported_and_no_suspension_is(
    quorate_cluster, command_line, client
):
    (command_line.directory / "main.py").write_text(f"{SETUP}\nfrom shop import *")

    with command_line.running("worker", "main", "--url", quorate_cluster.url):
        handle = client.submit("flow", max_attempts=2)
        handle.result(timeout=END_SECONDS)

    events = events_in(command_line.directory)
    reports = [(each["exception"]["values"][0]["type"], each["tags"]["task_id"]) for each in events]
    assert reports == 2 * [("ValueError", handle.id)]


@pytest.mark.long
def test_runs_share_no_scope_even_without_the_integration(quorate_cluster, command_line, client):
    setup = SETUP.replace(", QuorateIntegration()", "")
    (command_line.directory / "main.py").write_text(f"{setup}\nfrom shop import *")

    with command_line.running("worker", "main", "--url", quorate_cluster.url):
        run(client, "thread", "succeed")
        run(client, "thread", "fail")

    (event,) = events_in(command_line.directory)
    assert (event.get("user"), crumbs_of(event), event["tags"]["shop"]) == (None, ["fail"], "north")


@pytest.mark.long
def test_the_worker_reports_for_processes_that_cannot_import_the_setup(
    quorate_cluster, command_line, client
):
    (command_line.directory / "main.py").write_text(SETUP + MAIN)
    command = [sys.executable, "main.py", quorate_cluster.url]

    with subprocess.Popen(
        command, cwd=command_line.directory, env=command_line.environment
    ) as worker:
        try:
            run(client, "process", "fail")
        finally:
            worker.terminate()

    (event,) = events_in(command_line.directory)
    (raised,) = event["exception"]["values"]
    assert (raised["type"], raised["value"]) == ("ValueError", "declined")
    assert 'raise ValueError("declined")' in event["extra"]["traceback"]


HOOK = """
import os, quorate
hook = quorate.webhook("hook", url=os.environ["HOOK_URL"], secrets=["a" * 32], max_attempts=1)
"""


@pytest.mark.long
@pytest.mark.parametrize("own", ["QuorateIntegration()", ""])
def test_no_event_has_the_address_of_a_webhook(
    quorate_cluster, command_line, client, monkeypatch, own
):
    setup = SETUP.replace("auto_enabling_integrations=False,", "")
    (command_line.directory / "main.py").write_text(
        setup.replace("QuorateIntegration()", own) + HOOK
    )

    with receiving(monkeypatch) as receiver:
        # The timeout comes last: its request may never arrive, and would leave its answer behind.
        receiver.answers = [500, "never"]
        command_line.environment |= {"HOOK_URL": receiver.url, "no_proxy": "*"}
        with command_line.running("worker", "main", "--url", quorate_cluster.url):
            for seconds in (END_SECONDS, 1):
                # The worker may not have registered the options of the type yet.
                client.submit("hook", 7, timeout=seconds, max_attempts=1).ended(timeout=END_SECONDS)

    events = json.dumps(events_in(command_line.directory))
    assert ("DeliveryFailed" in events, "hidden" in events) == (True, False)


@pytest.mark.long
@pytest.mark.parametrize(("integration", "events"), [("", 1), (", QuorateIntegration()", 3)])
def test_only_the_integration_reports_attempts_that_are_retried(
    quorate_cluster, command_line, client, integration, events
):
    setup = SETUP.replace(", QuorateIntegration()", integration)
    (command_line.directory / "main.py").write_text(f"{setup}\nfrom shop import *")

    with command_line.running("worker", "main", "--url", quorate_cluster.url):
        handle = client.submit("thread", "fail", max_attempts=3, backoff={"initial": 0.001})
        handle.ended(timeout=END_SECONDS)

    assert len(events_in(command_line.directory)) == events
