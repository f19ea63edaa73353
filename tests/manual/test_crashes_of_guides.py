"""The examples of the guides, as they are printed, neither lose nor repeat work in a crash."""

import base64
import os
import sqlite3
from contextlib import closing, suppress
from datetime import datetime

import httpx
import pytest

from quorate import BlockingClient, Context, WriteConflict, task
from tests.manual.printed import printed as printed  # noqa: PLC0414 - A fixture.
from tests.worker.webhook_receiver import receiving

pytestmark = [pytest.mark.long, pytest.mark.quorate_crashes]

RETRIES = "docs/guide/retries.md"
RECIPES = "docs/guide/recipes.md"
TIMEOUTS = "docs/guide/timeouts.md"


class Bank:
    """Books each request, unless it has booked one with the same key."""

    def __init__(self, *, closed_hours=0):
        self.booked, self._keys, self._closed_hours = [], set(), closed_hours

    def has_order(self, _order_id):
        return True

    def is_closed(self):
        self._closed_hours -= 1
        return self._closed_hours >= 0

    def charge(self, value, idempotency_key=None):
        if idempotency_key is None or idempotency_key not in self._keys:
            self._keys.add(idempotency_key)
            self.booked.append(value)

    refund = charge

    def statement(self, day):
        return f"statement of {day}"


class Storage:
    def __init__(self, *names):
        self.names = list(names)

    def list(self, prefix):
        return [name for name in self.names if name.startswith(prefix)]

    def delete(self, name):
        self.names.remove(name)


def rows_of(file, query):
    with closing(sqlite3.connect(file)) as database:
        return database.execute(query).fetchall()


@pytest.mark.long
@pytest.mark.parametrize("name", ["charge", "refund"])
def test_the_bank_books_each_task_once(quorate_cluster, printed, name):
    bank = Bank()
    page = printed(RETRIES, f"def {name}", bank=bank)
    quorate_cluster.serve(page)

    getattr(page, name).submit(500)
    quorate_cluster.run_until_idle()

    assert bank.booked == [500]


def test_a_statement_waits_until_the_bank_opens(quorate_cluster, printed):
    bank = Bank(closed_hours=12)
    page = printed(RETRIES, "def fetch_statement", bank=bank)
    quorate_cluster.serve(page)

    handle = page.fetch_statement.submit("Friday")
    quorate_cluster.run_until_idle()

    assert handle.result() == "statement of Friday"


def test_an_album_is_deleted_completely(quorate_cluster, printed):
    storage = Storage("albums/7/a", "albums/7/b", "albums/7/c", "albums/70/a")
    page = printed(TIMEOUTS, "def delete_album", storage=storage)
    quorate_cluster.serve(page)

    page.delete_album.submit(7)
    quorate_cluster.run_until_idle()

    assert storage.names == ["albums/70/a"]


def test_a_video_is_converted_and_leaves_no_other_file(
    quorate_cluster, printed, tmp_path, monkeypatch
):
    (tmp_path / "ffmpeg").write_text('#!/bin/sh\n[ "$1" = -y ] && cp "$3" "$4"\n')
    (tmp_path / "ffmpeg").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    (videos := tmp_path / "videos").mkdir()
    (videos / "a.avi").write_text("frames")
    page = printed(TIMEOUTS, "def convert_video")
    quorate_cluster.serve(page, processes=False)

    page.convert_video.submit(videos / "a.avi", videos / "a.mp4")
    quorate_cluster.run_until_idle()

    files = {each.name: each.read_text() for each in videos.iterdir()}
    assert files == {"a.avi": "frames", "a.mp4": "frames"}


@pytest.mark.parametrize(
    "headers",
    [{}, {"Retry-After": "Tue, 01 Jan 2030 12:05:00 GMT", "Date": "Tue, 01 Jan 2030 12:00:00 GMT"}],
    ids=["no header", "date"],
)
def test_a_fetch_waits_while_the_api_is_busy(quorate_cluster, printed, headers):
    page = printed(RECIPES, "def fetch")
    statuses = iter([429] * 5)
    answer = httpx.MockTransport(
        lambda _: httpx.Response(next(statuses, 200), headers=headers, text="ok")
    )
    page.httpx = httpx.Client(transport=answer)
    quorate_cluster.serve(page)

    handle = page.fetch.submit("http://crm.invalid")
    quorate_cluster.run_until_idle()

    ended = handle.task()
    began, finished = (datetime.fromisoformat(ended[at]) for at in ("created_at", "finished_at"))
    assert ended["result"] == "ok"
    assert (finished - began).total_seconds() > 3 * (300 if headers else 60)


def test_each_line_of_a_large_file_is_counted_once(quorate_cluster, printed, tmp_path):
    (file := tmp_path / "lines").write_text("line\n" * 500_000)
    page = printed(RECIPES, "def count_lines")
    quorate_cluster.serve(page)

    handle = page.count_lines.submit(file)
    quorate_cluster.run_until_idle()

    assert handle.result() == 500_000


def test_each_visit_of_a_batch_is_stored_once(quorate_cluster, printed, tmp_path):
    page = printed("docs/guide/batches.md", "def record_visit")
    page.DATABASE = tmp_path / "visits.db"
    page.record_visit.submit_each(["home", "home", "help"])

    quorate_cluster.serve(page)
    quorate_cluster.run_until_idle()

    visits = rows_of(page.DATABASE, "SELECT page FROM visits ORDER BY page")
    assert visits == [("help",), ("home",), ("home",)]


def test_an_order_is_marked_as_paid(quorate_cluster, printed, tmp_path, monkeypatch):
    file = tmp_path / "shop.db"
    rows_of(file, "CREATE TABLE orders AS SELECT 7 AS id, false AS paid")
    monkeypatch.setenv("DATABASE_URL", f"sqlite:///{file}")
    page = printed("docs/guide/resources.md", "def mark_paid", "def timed", "def no_retry")
    quorate_cluster.serve(page)

    page.mark_paid.submit(7)
    quorate_cluster.run_until_idle()

    assert rows_of(file, "SELECT paid FROM orders") == [(1,)]


@pytest.mark.parametrize("name", ["charge", "refund"])
def test_a_repeated_webhook_has_the_same_id(quorate_cluster, printed, monkeypatch, name):
    with receiving(monkeypatch) as receiver:
        monkeypatch.setenv("BILLING_URL", receiver.url)
        monkeypatch.setenv("BILLING_SECRET", f"whsec_{base64.b64encode(b'k' * 32).decode()}")
        page = printed("docs/guide/webhooks.md", "def charge", "def refund")
        quorate_cluster.serve(page)

        getattr(page, name).submit(7)
        quorate_cluster.run_until_idle()

    assert len({(body, headers["webhook-id"]) for body, headers in receiver.requests}) == 1


def test_the_encrypted_sign_up_keeps_its_signal(quorate_cluster, printed):
    page = printed("docs/guide/secrets.md", "class Customer", "def sign_up")
    quorate_cluster.serve(page)

    handle = page.sign_up.submit(page.Customer("Germany", "DE89"))
    handle.signal(page.code, "1234")
    quorate_cluster.run_until_idle()

    assert handle.result() == "DE89/1234"


def test_the_encrypted_chat_replies_once_to_each_message(quorate_cluster, printed):
    page = printed("docs/reference/encryption.md", "def chat")
    quorate_cluster.serve(page)

    handle = page.chat.submit()
    for text in ("hello", "bye"):
        handle.signal(page.message, text)
        quorate_cluster.run_until_idle()

    assert list(handle.output()) == ["You said: hello", "You said: bye"]


def test_a_book_is_translated_under_its_limit(quorate_cluster, printed):
    page = printed("docs/guide/flow-control.md", "def translate_book")
    quorate_cluster.serve(page)

    handle = page.translate_book.using(tenant="acme").submit(["one", "two", "three"])
    quorate_cluster.advance(5)

    assert handle.result(timeout=60) == ["ONE", "TWO", "THREE"]


def test_the_claim_of_the_faq_lets_work_start_at_most_once(quorate_cluster):
    starts = []

    @task("once")
    def once(context: Context) -> None:
        with suppress(WriteConflict):
            client.bucket("started").put(context.task_id, True, if_version=0, ttl=7 * 86_400)
            starts.append(context.deliveries)

    quorate_cluster.serve(once)

    with BlockingClient() as client:
        once.submit()
        quorate_cluster.run_until_idle()

    assert len(starts) <= 1
