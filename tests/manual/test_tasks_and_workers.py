"""The pages on tasks, queues, workers and resources do and print what they say."""

import ast
import asyncio
import os
import re
import shlex
import sqlite3
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import timedelta
from pathlib import Path
from types import ModuleType, SimpleNamespace

import httpx
import pytest

from quorate import BlockingClient, Handler, TaskCancelled, TaskExpired, TaskUnknown, task
from quorate.conversion.hints import syntax_of
from tests.manual.pages import block, blocks, code, session

pytestmark = pytest.mark.slow

WAIT_SECONDS = 60


def assert_shown(shown, printed):
    """In *shown*, … is any text. The width of a table's columns does not matter."""
    pattern = ".*".join(map(re.escape, " ".join(shown.split()).split("…")))
    assert re.fullmatch(pattern, " ".join(printed.split())), printed


class Page:
    """A page of the guide, whose definitions are the module `shop`."""

    def __init__(self, name, shop, cluster, command_line, capsys):
        self.path, self.shop = f"docs/guide/{name}.md", shop
        self._cluster, self._command_line, self._capsys = cluster, command_line, capsys
        # The example of request ids changes the root logger. It runs in test_run_logs.py.
        for text in code(self.path):
            if "request_id" not in text:
                self._execute(filter(self._is_definition, syntax_of(text).body))

    def serve(self, **options):
        handlers = [each for each in vars(self.shop).values() if isinstance(each, Handler)]
        self._cluster.serve(*handlers, processes=False, **options)

    def run(self, part):
        """Run the block with *part*, and compare what it prints with the block after it."""
        text = block(self.path, part)
        self._execute(each for each in syntax_of(text).body if not self._is_definition(each))
        if "print(" in text:
            assert_shown(self.output_after(part), self._capsys.readouterr().out)

    def output_after(self, part):
        found = blocks(self.path)
        return found[found.index(("python", block(self.path, part))) + 1].text

    def type(self, part):
        """Type the commands of the `console` block with *part*, and compare their output."""
        for each in re.split(r"^\$ ", block(self.path, part, "console"), flags=re.MULTILINE)[1:]:
            command, _, shown = each.partition("\n")
            ended = self.command(command)
            assert_shown(shown, ended.stdout or ended.stderr)

    def command(self, line):
        words = shlex.split(line.replace("http://localhost:5000", self._cluster.url))
        if words[0] == "quorate":
            return self._command_line.run(*words[1:], QUORATE_URL=self._cluster.url)
        return subprocess.run(words, capture_output=True, text=True, check=True)

    @staticmethod
    def _is_definition(statement):
        kinds = ast.Import | ast.ImportFrom | ast.FunctionDef | ast.AsyncFunctionDef
        return isinstance(statement, kinds)

    def _execute(self, statements):
        tree = ast.Module(list(statements), [])
        compiled = compile(tree, self.path, "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
        if awaitable := eval(compiled, vars(self.shop)):  # noqa: S307 - Our own manual.
            with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
                runner.run(awaitable)


@pytest.fixture
def shop(monkeypatch):
    monkeypatch.setitem(sys.modules, "shop", ModuleType("shop"))
    return sys.modules["shop"]


@pytest.fixture
def read(shop, quorate_cluster, command_line, capsys):
    return lambda name: Page(name, shop, quorate_cluster, command_line, capsys)


def raising(error):
    def fail(*_arguments, **_options):
        raise error

    return fail


def test_the_first_tasks_print_their_results(read, shop):
    page = read("tasks")
    page.serve()

    for part in ("add.submit", "due_date.submit", "remove.submit"):
        page.run(part)

    assert shop.send_receipt.submit(7).ended(WAIT_SECONDS)["queue"] == "mail"
    assert BlockingClient().submit("mail.welcome", "ann").result(WAIT_SECONDS) is None


def test_each_way_to_enqueue_works(read, shop):
    page = read("enqueuing")
    page.serve()

    for text in code(page.path):
        page.run(text)
    page.type("quorate submit")

    assert shop.total == shop.handle.result() == 3
    assert len(list(shop.client.tasks(status="scheduled"))) == 2


def test_a_result_is_kept_for_a_day(read, shop, quorate_cluster):
    read("enqueuing").serve()
    handle = shop.add.submit(1, 2)
    kept = shop.add.using(retention=timedelta(days=7)).submit(1, 2)

    quorate_cluster.advance(timedelta(hours=23))
    assert handle.result() == 3

    quorate_cluster.advance(timedelta(hours=2))
    assert kept.result() == 3
    with pytest.raises(TaskUnknown):
        handle.result()


def test_the_flaky_task_succeeds_in_its_third_attempt(read, quorate_cluster):
    page = read("retries")
    page.serve()

    with ThreadPoolExecutor() as pool:
        printed = pool.submit(page.run, "flaky.submit")
        while not printed.done():
            quorate_cluster.run_until_idle()

    printed.result()


def test_retries_end_in_a_dead_letter_that_does_not_expire(read, shop, quorate_cluster):
    read("retries").serve()
    fail = raising(ConnectionError())
    shop.bank = SimpleNamespace(sync=fail, refund=fail, has_order=bool)
    handles = [each.submit(1) for each in (shop.sync_account, shop.refund)]

    quorate_cluster.advance(timedelta(minutes=55))
    assert [each.task()["attempts"] for each in handles] == [10, 4]

    quorate_cluster.advance(timedelta(days=30))
    assert [each.task()["attempts"] for each in handles] == [10, 4]
    assert {each.status() for each in handles} == {"failed"}


def test_a_task_that_gives_up_is_listed_and_retried(read, shop):
    page = read("retries")
    page.serve()
    shop.bank = SimpleNamespace(has_order=lambda _order_id: False)

    page.run("except TaskFailed")
    page.type("quorate dlq")


@pytest.mark.parametrize(
    ("answer", "attempts"),
    [
        (raising(httpx.ConnectError("refused")), 4),
        (raising(httpx.ReadTimeout("timed out")), 4),
        (lambda _request: httpx.Response(503), 4),
        (raising(KeyError()), 1),
    ],
    ids=["refused", "timeout", "503", "bug"],
)
def test_a_download_is_retried_after_errors_of_httpx(read, shop, quorate_cluster, answer, attempts):
    read("retries").serve()
    shop.httpx = httpx.Client(transport=httpx.MockTransport(answer))

    handle = shop.download.submit("http://files.invalid")
    quorate_cluster.run_until_idle(raise_failures=False)

    assert handle.task()["attempts"] == attempts


def test_all_attempts_charge_with_the_same_key(read, shop, quorate_cluster):
    def charge(_cents, idempotency_key):
        keys.append(idempotency_key)
        raise ConnectionError

    read("retries").serve()
    keys, shop.bank = [], SimpleNamespace(charge=charge)

    handle = shop.charge.submit(5)
    quorate_cluster.run_until_idle(raise_failures=False)

    assert keys == [handle.id] * 4


def test_a_task_times_out_and_another_is_cancelled(read, shop):
    page = read("timeouts")
    page.serve()

    page.type("quorate submit")
    page.run("handle.cancel")

    with pytest.raises(TaskCancelled):
        shop.handle.result()


def test_deleting_an_album_stops_when_it_is_cancelled(read, shop):
    def delete(_photo):
        started.set()
        BlockingClient().queues()  # Any network call.

    read("timeouts").serve()
    started = threading.Event()
    shop.storage = SimpleNamespace(list=lambda _prefix: ["a.png"] * 100_000, delete=delete)
    handle = shop.delete_album.submit(7)
    assert started.wait(WAIT_SECONDS)

    handle.cancel()

    assert handle.ended(WAIT_SECONDS)["status"] == "cancelled"


def test_cancelling_the_video_kills_its_converter(quorate_cluster, command_line, tmp_path):
    source = block("docs/guide/timeouts.md", "def convert_video")
    (tmp_path / "shop.py").write_text(f"from quorate import task\n{source}")
    (tmp_path / "ffmpeg").write_text('#!/bin/sh\nexec sleep 3600 > "$4"\n')
    (tmp_path / "ffmpeg").chmod(0o755)
    os.mkfifo(tmp_path / "partial-b.mp4")
    path = f"{tmp_path}:{os.environ['PATH']}"
    handle = BlockingClient().submit("shop.convert_video", {"source": "a.avi", "target": "b.mp4"})

    with (
        command_line.running("worker", "shop", QUORATE_URL=quorate_cluster.url, PATH=path),
        (tmp_path / "partial-b.mp4").open() as partial,
    ):
        handle.cancel()

        assert partial.read() == ""  # The pipe ends when its writer has died.
        assert handle.ended(WAIT_SECONDS)["status"] == "cancelled"
    assert not (tmp_path / "b.mp4").exists()


def test_a_login_code_expires_five_minutes_after_it_is_due(read, shop, quorate_cluster):
    read("timeouts")
    handle = shop.send_login_code.using(delay=600).submit("555")

    quorate_cluster.advance(840)
    assert handle.status() == "pending"

    quorate_cluster.advance(61)
    with pytest.raises(TaskExpired):
        handle.result(WAIT_SECONDS)


def test_a_queue_is_counted_paused_and_purged(read, shop):
    page = read("queues")

    for text in code(page.path):
        page.run(text)
    page.type("pending")
    for line in block(page.path, "pause", "sh").splitlines():
        page.command(line)
        assert shop.client.queue("images")["paused"] == ("pause" in line)
    page.type("purge")


def test_a_purge_deletes_delayed_and_retrying_tasks(read, quorate_cluster):
    @task("fail", queue="images", backoff={"initial": 3600})
    def fail() -> None:
        raise ConnectionError

    quorate_cluster.serve(fail)
    handles = [fail.submit(), fail.using(delay=3600).submit()]
    quorate_cluster.advance(1)
    assert [each.status() for each in handles] == ["retrying", "scheduled"]

    read("queues").type("purge")


def test_the_avatar_is_resized_first(read, quorate_cluster):
    started = []

    @task("shop.resize", queue="images")
    def resize(url: str) -> None:
        started.append(url)

    read("queues").run("avatar.png")
    quorate_cluster.serve(resize, slots=1)
    quorate_cluster.run_until_idle()

    assert started == ["avatar.png", "archive.png"]


def test_a_task_waits_for_a_worker_with_its_queue_and_tag(read, shop, quorate_cluster):
    page = read("queues")
    page.serve()
    page.run("urgent")
    handle = shop.upscale.submit("a.png")
    quorate_cluster.run_until_idle()
    (mail,) = quorate_cluster.submitted(shop.send_mail)
    assert mail.status == handle.status() == "pending"
    assert "no worker" in page.command(f"quorate task {mail.id}").stdout

    page.serve(tags=["gpu"])

    assert handle.result(WAIT_SECONDS) is None


def test_a_worker_says_what_it_has_loaded(quorate_cluster, command_line):
    page = "docs/guide/workers.md"
    (command_line.directory / "shop.py").write_text(block(page, "def make_thumbnail"))
    ((command, expected),) = session(block(page, "quorate worker", "console"))

    with command_line.running(*command.split()[1:], QUORATE_URL=quorate_cluster.url) as worker:
        BlockingClient().submit("shop.make_thumbnail", "a.png").result(WAIT_SECONDS)
        worker.terminate()

        assert expected.search(worker.stdout.read())


def test_a_worker_uses_the_resources_and_the_middleware(read, shop, quorate_cluster, command_line):
    page = read("resources")
    forbidden = "@task\ndef forbidden():\n    raise PermissionError\n"
    (command_line.directory / "shop.py").write_text("\n".join([*code(page.path), forbidden]))
    variables = {"QUORATE_URL": quorate_cluster.url, "DATABASE_URL": "sqlite:///shop.db"}
    variables["SSL_CERT_FILE"] = ""  # httpx rejects the empty file that the tests set.

    with (
        closing(sqlite3.connect(command_line.directory / "shop.db")) as database,
        command_line.running("worker", "shop", **variables) as worker,
    ):
        database.executescript("CREATE TABLE orders AS SELECT 7 AS id, false AS paid")
        assert shop.fetch.submit(f"{quorate_cluster.url}/queues").result(WAIT_SECONDS) == 200
        shop.mark_paid.submit(7).result(WAIT_SECONDS)
        shop.pay.submit(5).result(WAIT_SECONDS)
        failed = BlockingClient().submit("shop.forbidden").ended(WAIT_SECONDS)
        worker.terminate()
        lines = worker.stdout.readlines()

        assert database.execute("SELECT paid FROM orders").fetchall() == [(1,)]
    assert (failed["attempts"], failed["error"]) == (1, "shop.forbidden is not allowed to do this")
    for part, word in (("def timed", "mark_paid took"), ("def pay", "charged")):
        assert_shown(page.output_after(part), next(each for each in lines if word in each))


def test_a_configured_client_labels_and_describes_tasks(run, quorate_cluster, capsys):
    BlockingClient(quorate_cluster.url).submit("report", queue="reports")

    run("docs/reference/clients.md", TOKEN=None, RELEASE="1")

    assert capsys.readouterr().out == "pending\n"
    assert BlockingClient().submit("report").task()["meta"] == {"release": "1"}


def test_a_large_photo_is_shown_by_its_size_and_read_on_request(run, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    photo = bytes(2_000_000)
    Path("photo.jpg").write_bytes(photo)

    page = run("docs/reference/large-values.md", shrink=lambda photo: photo[:9])

    assert (page.small, "data" in page.shown) == (photo[:9], False)
    assert page.shown["data_bytes"] == pytest.approx(len(photo), abs=100)
    assert page.data == photo
