"""The application's tests. `quorate_cluster` is a real cluster in this process."""

import json
import time
from datetime import UTC, datetime, timedelta
from email.utils import formatdate

import httpx
import pytest
from fastapi.testclient import TestClient
from sqlalchemy import select

from examples.newsletter import tasks
from examples.newsletter.database import Base, Session, Upload, engine
from examples.newsletter.web import app


class MailProvider:
    """Sends each mail, unless its key is known. It first gives the answers in `refusals`."""

    def __init__(self):
        self.sent, self.refusals, self.keys = [], [], set()

    def __call__(self, request):
        if self.refusals:
            return self.refusals.pop()
        key = request.headers.get("Idempotency-Key")
        if key is None or key not in self.keys:
            self.keys.add(key)
            self.sent.append(json.loads(request.content)["to"])
        return httpx.Response(202)


@pytest.fixture
def mail():
    return MailProvider()


@pytest.fixture(autouse=True)
def backend(quorate_cluster, mail):
    """An empty database, and a worker with all handlers."""
    Base.metadata.drop_all(engine)
    Base.metadata.create_all(engine)
    fake = httpx.Client(base_url="http://mail.invalid", transport=httpx.MockTransport(mail))
    quorate_cluster.serve(
        tasks.send_welcome,
        tasks.import_addresses,
        tasks.write_draft,
        tasks.delete_old_uploads,
        resources={tasks.mail_api: fake},
    )


@pytest.fixture
def browser():
    with TestClient(app) as browser:
        yield browser


def events(answer, name):
    """The values of the server-sent events with this name."""
    parts = (each.partition("\ndata: ") for each in answer.text.split("\n\n"))
    return [json.loads(value) for head, _, value in parts if head == f"event: {name}"]


def test_a_new_subscriber_gets_one_welcome_mail(browser, quorate_cluster, mail):
    for _ in range(2):
        browser.post("/acme/subscribers", json={"address": "ada@example.com"})

    quorate_cluster.run_until_idle()

    assert mail.sent == ["ada@example.com"]


def test_a_failed_transaction_sends_no_mail(quorate_cluster):
    def addresses():
        yield "ada@example.com"
        raise EOFError

    with pytest.raises(EOFError):
        tasks.subscribe("acme", addresses())

    assert quorate_cluster.submitted(tasks.send_welcome) == []


def test_each_customer_has_its_own_rate(quorate_cluster, mail):
    tasks.subscribe("acme", [f"reader{number}@example.com" for number in range(20)])
    tasks.subscribe("zenith", ["zoe@example.com"])

    quorate_cluster.run_until_idle()
    assert len(mail.sent) < 21
    assert "zoe@example.com" in mail.sent

    quorate_cluster.advance(timedelta(minutes=5))
    assert len(mail.sent) == 21


def test_mail_waits_while_the_provider_is_busy(quorate_cluster, mail):
    in_seconds, as_date = {"Retry-After": "60"}, {"Retry-After": formatdate(time.time() + 600)}
    mail.refusals = 4 * [httpx.Response(429, headers=each) for each in (in_seconds, as_date, {})]

    tasks.subscribe("acme", ["ada@example.com"])
    quorate_cluster.run_until_idle()

    assert mail.sent == ["ada@example.com"]


@pytest.mark.quorate_crashes
def test_a_crash_neither_loses_nor_repeats_a_mail(browser, quorate_cluster, mail):
    browser.post("/acme/imports", json={"addresses": "ada@example.com bob@example.com"})

    quorate_cluster.run_until_idle()
    quorate_cluster.advance(60)  # The second mail waits for the rate.

    assert sorted(mail.sent) == ["ada@example.com", "bob@example.com"]


def test_an_import_reports_its_progress(browser, quorate_cluster):
    addresses = "\n".join(f"reader{number}@example.com" for number in range(60))

    task_id = browser.post("/acme/imports", json={"addresses": addresses}).json()["id"]
    answer = browser.get(f"/acme/imports/{task_id}")

    assert events(answer, "progress")[-1] == {"done": 60, "total": 60}
    assert events(answer, "end") == ["completed"]
    assert len(quorate_cluster.submitted(tasks.send_welcome)) == 60


def test_a_draft_is_streamed_to_its_customer_only(browser):
    task_id = browser.post("/acme/drafts", json={"topic": "bicycles"}).json()["id"]

    answer = browser.get(f"/acme/drafts/{task_id}")

    assert "".join(events(answer, "word")).startswith(
        "Dear reader, this week is all about bicycles"
    )
    assert browser.get(f"/zenith/drafts/{task_id}").status_code == 404


def test_old_uploads_are_deleted_at_night(quorate_cluster):
    long_ago = datetime.now(UTC) - timedelta(days=8)
    with Session.begin() as session:
        session.add(Upload(customer="acme", addresses="old", created_at=long_ago))
        session.add(Upload(customer="acme", addresses="new"))

    quorate_cluster.advance(timedelta(hours=25))

    with Session() as session:
        assert session.scalars(select(Upload.addresses)).all() == ["new"]
