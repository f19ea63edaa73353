"""The application's tests. `quorate_cluster` is a real cluster in this process."""

import json
from datetime import timedelta

import pytest
from fastapi.testclient import TestClient

from examples.support.agent import chat, message, refund
from examples.support.web import app
from quorate import BlockingClient
from quorate.pydantic_ai import Approval

pytestmark = pytest.mark.slow


@pytest.fixture
def browser(quorate_cluster):
    quorate_cluster.serve(chat, refund, replay=True)
    with TestClient(app) as client:
        yield client


@pytest.mark.parametrize(
    ("approved", "ending"), [(True, "Your money is on its way"), (False, "That was denied")]
)
def test_a_refund_waits_for_its_approval(browser, quorate_cluster, approved, ending):
    chat_id = browser.post("/chats").json()["id"]
    browser.post(f"/chats/{chat_id}/messages", json={"text": "Please refund order 7"})
    with BlockingClient() as client:
        asked = next(e for e in client.handle(chat_id, chat).output() if isinstance(e, Approval))
    assert quorate_cluster.submitted(refund) == []

    browser.post(f"/chats/{chat_id}/approvals", json={"signal": asked.signal, "approved": approved})
    quorate_cluster.advance(timedelta(hours=25))

    lines = browser.get(f"/chats/{chat_id}").text.splitlines()
    values = [json.loads(each[6:]) for each in lines if each.startswith("data: ")]
    text = "".join(each for each in values if isinstance(each, str))
    assert values[0] == {"question": "Please refund order 7"}
    assert text.startswith("Let me look that up. It is a bicycle bell for 12 euros.")
    assert ending in text
    assert len(quorate_cluster.submitted(refund)) == int(approved)


@pytest.mark.integration
@pytest.mark.quorate_crashes
def test_a_crash_repeats_no_refund(quorate_cluster):
    quorate_cluster.serve(chat, refund)
    handle = chat.submit()
    handle.signal(message, "Please refund order 7")
    quorate_cluster.run_until_idle()

    handle.signal(next(each for each in handle.output() if isinstance(each, Approval)).signal, True)
    quorate_cluster.advance(timedelta(hours=25))

    assert [each.status for each in quorate_cluster.submitted(refund)] == ["completed"]
    assert "".join(map(str, handle.output())).count("Your money is on its way") == 1


def test_a_long_chat_shows_its_newest_messages(browser, quorate_cluster):
    handle = chat.submit()
    for text in ("a" * 600_000, "b" * 600_000, "Hello"):  # A task keeps 1 MiB of output.
        handle.signal(message, text)
    quorate_cluster.advance(timedelta(hours=25))

    assert '{"question": "Hello"}' in browser.get(f"/chats/{handle.id}").text


def test_only_an_open_chat_takes_a_message(browser, quorate_cluster):
    ended = browser.post("/chats").json()["id"]
    quorate_cluster.advance(timedelta(hours=25))

    answers = [
        browser.post(f"/chats/{each}/messages", json={"text": "Hello"})
        for each in (ended, refund.submit(7).id, "nonsense")
    ]

    assert [each.status_code for each in answers] == [409, 404, 404]
