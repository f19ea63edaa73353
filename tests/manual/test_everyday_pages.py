"""The examples of output, encryption, debugging and the recipes do what the pages say."""

import re
import shlex
import subprocess
import sys
import time
from datetime import timedelta
from types import ModuleType, SimpleNamespace

import httpx
import pytest

from quorate import BlockingClient, Context, RequestRefused
from quorate.protocol.wire import ages
from tests.manual.examples import follow_sessions
from tests.manual.pages import block, code

pytestmark = pytest.mark.long

DEBUGGING = "docs/guide/dashboard.md"
ORDERS = """
from quorate import Context, task

IS_BROKEN = False

@task("orders.fulfil", max_attempts=1)
async def fulfil(context: Context) -> dict:
    await context.step("reserve", lambda: None)
    await context.step("charge", lambda: None)
    assert not IS_BROKEN
    return await context.step("ship", lambda: {"parcel": 7})
"""


def assert_shown(page, printed):
    """In the page's output, … is any text, and a line with only … is any number of lines."""
    parts = re.split("…\n?", "".join(code(page, "text")))
    assert re.fullmatch(".*".join(map(re.escape, parts)), printed, re.DOTALL), printed


def test_progress_and_output_arrive_as_shown(run, capsys):
    run("output")

    assert_shown("docs/guide/output.md", capsys.readouterr().out)


def test_secrets_are_encrypted_and_scrubbed_as_shown(run, capsys):
    page = run("secrets")
    handle = page.sign_up.submit(page.Customer("Germany", "DE89 3704"))

    handle.signal(page.code, "1234")

    assert handle.result() == "DE89 3704/1234"
    assert [each in str(handle.task()) for each in ("Germany", "DE89 3704")] == [True, False]
    assert_shown("docs/guide/secrets.md", capsys.readouterr().out)


def test_plaintext_is_rejected_after_apply(quorate_cluster, command_line):
    parts = [block("docs/guide/secrets.md", each) for each in ("class Customer", "def verify")]
    source = "".join(["from quorate import Encrypted, task\n", *parts])
    (command_line.directory / "bank.py").write_text(source)

    command_line.run("apply", "bank", QUORATE_URL=quorate_cluster.url)

    with BlockingClient() as client, pytest.raises(RequestRefused, match="iban is not encrypted"):
        client.submit("verify", {"country": "de", "iban": "DE89"})


def test_the_encrypted_chat_replies_after_a_restart(run, quorate_cluster):
    page = run("docs/reference/encryption.md")
    handle = page.chat.submit()

    for text in ("hello", "bye"):
        handle.signal(page.message, text)
        quorate_cluster.run_until_idle()

    assert list(handle.output())[-1] == "You said: bye"


@pytest.fixture
def orders(quorate_cluster, command_line, monkeypatch):
    """The module `shop.tasks`, for the cluster's worker and for commands."""
    (command_line.directory / "shop").mkdir()
    (command_line.directory / "shop/tasks.py").write_text(ORDERS)
    command_line.environment["QUORATE_URL"] = quorate_cluster.url
    module = ModuleType("shop.tasks")
    monkeypatch.setitem(sys.modules, "shop", SimpleNamespace(tasks=module))
    monkeypatch.setitem(sys.modules, "shop.tasks", module)
    exec(ORDERS, vars(module))  # noqa: S102 - Our own code.
    quorate_cluster.serve(module.fulfil)
    return module


def test_a_failed_workflow_is_exported_and_replayed(orders, quorate_cluster, command_line):
    orders.IS_BROKEN = True
    task_id = orders.fulfil.submit().ended()["id"]
    _, *export = shlex.split(block(DEBUGGING, "--export", "sh").replace("ID", task_id))
    _, *replay = shlex.split(block(DEBUGGING, "--from", "sh"))

    command_line.run(*export)

    follow_sessions(DEBUGGING, command_line, url=quorate_cluster.url)
    assert "parcel" in command_line.run(*replay, given="y\n").stdout


def test_the_regression_tests_pass(orders, command_line, monkeypatch):
    monkeypatch.chdir(command_line.directory)
    file = command_line.directory / "tests/exports/no-postcode.json"
    file.parent.mkdir(parents=True)
    command_line.run("task", orders.fulfil.submit().ended()["id"], "--export", str(file))
    page = {}

    exec("".join(code("docs/reference/testing.md")), page)  # noqa: S102 - Our own manual.

    page["test_saved_tasks_still_replay"](file)
    page["test_an_order_without_a_postcode_is_shipped"]()


def test_sentry_starts_with_the_integration(command_line):
    source = block("docs/guide/recipes.md", "sentry_sdk")
    source += "assert sentry_sdk.get_client().get_integration(QuorateIntegration)"

    # The SDK patches its process. Without a DSN, it sends nothing.
    environment = command_line.environment | {"SENTRY_DSN": ""}
    subprocess.run([sys.executable, "-c", source], env=environment, check=True)


def test_the_recipes(run, quorate_cluster, tmp_path):
    page = run("recipes", without=["sentry_sdk"])
    answers = [httpx.Response(200, text="ok"), *(httpx.Response(429) for _ in range(5))]
    page.httpx = httpx.Client(transport=httpx.MockTransport(lambda _: answers.pop()))
    file = tmp_path / "lines"
    file.write_text("a\nb\nc\n")

    statuses = [page.request_reindex("help", "request-1") for _ in range(2)]
    handles = [page.fetch.submit("http://crm.invalid"), page.count_lines.submit(file)]
    quorate_cluster.run_until_idle()

    assert [each.result() for each in handles] == ["ok", 3]
    assert page.count_lines(Context(last_checkpoint=[2, 1]), file) == 3
    assert (statuses, len(quorate_cluster.submitted(page.reindex))) == ([202, 202], 1)


@pytest.mark.parametrize(("hour", "is_paused"), [(5, False), (6, True), (21, True), (22, False)])
def test_the_night_queue_is_paused_by_day(run, quorate_cluster, hour, is_paused):
    page = run("recipes", without=["sentry_sdk"])
    page.datetime = SimpleNamespace(now=lambda _zone: SimpleNamespace(hour=hour))
    page.client.set_queue("night", weight=1)

    quorate_cluster.advance(301)

    assert page.client.queue("night")["paused"] == is_paused


def test_only_dead_letters_of_over_a_week_are_deleted(run, quorate_cluster, tmp_path, monkeypatch):
    page = run("recipes", without=["sentry_sdk"])
    quorate_cluster.advance(1)  # This creates the schedules.
    page.client.delete_schedule(page.open_or_close_the_night_queue.name)
    failing = page.count_lines.using(max_attempts=1)
    failing.submit(tmp_path / "missing").ended()
    quorate_cluster.advance(timedelta(days=5))
    recent = failing.submit(tmp_path / "missing").ended()
    # An age counts from Python's clock, which `advance` does not move.
    now = time.time() + timedelta(days=9).total_seconds()
    monkeypatch.setattr(ages, "time", SimpleNamespace(time=lambda: now))

    quorate_cluster.advance(timedelta(days=4))

    assert [each["id"] for each in page.client.tasks(status="failed")] == [recent["id"]]


def test_each_tagged_worker_clears_its_cache(run, quorate_cluster):
    page = run("recipes", without=["sentry_sdk"])
    for tag in ("host-a", "host-b"):
        quorate_cluster.serve(page.clear_cache, tags=[tag, "gpu"])

    page.clear_all_caches()
    quorate_cluster.run_until_idle()

    cleared = list(page.client.tasks(type=page.clear_cache.name, status="completed"))
    assert len({each["worker_id"] for each in cleared}) == len(cleared) == 2


def test_heavy_and_light_tasks_share_their_limit(run):
    page = run("recipes", without=["sentry_sdk"])

    ended = [each.submit("a").ended() for each in (page.render_video, page.render_image)]

    assert [each["limits"] for each in ended] == [{"memory": 4}, {"memory": 1}]
