"""The application's tests. `quorate_cluster` is a real cluster in this process."""

import json
from datetime import timedelta

import pytest
from fastapi.testclient import TestClient

from examples.support.agent import chat, message, refund
from examples.support.web import app
from quorate import BlockingClient
from quorate.pydantic_ai import Approval

pytestmark = pytest.mark.long


@pytest.fixture
def browser(quorate_cluster):
    quorate_cluster.serve(chat, refund)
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
    values = [json.loads(each[6:]) for each in lines if each.startswith("data: ") and each[6:]]
    text = "".join(each for each in values if isinstance(each, str))
    assert values[0] == {"question": "Please refund order 7"}
    assert text.startswith("Let me look that up. It is a bicycle bell for 12 euros.")
    assert ending in text
    assert len(quorate_cluster.submitted(refund)) == int(approved)


@pytest.mark.quorate_crashes
def test_a_crash_repeats_no_refund(quorate_cluster):
    quorate_cluster.serve(chat, refund)
    handle = chat.submit("ann")
    handle.signal(message, "Please refund order 7")
    quorate_cluster.run_until_idle()

    handle.signal(next(each for each in handle.output() if isinstance(each, Approval)).signal, True)
    quorate_cluster.advance(timedelta(hours=25))

    assert [each.status for each in quorate_cluster.submitted(refund)] == ["completed"]
    assert "".join(map(str, handle.output())).count("Your money is on its way") == 1


def test_a_long_chat_shows_its_newest_messages(browser, quorate_cluster):
    handle = chat.submit("ann")
    for text in ("a" * 600_000, "b" * 600_000, "Hello"):  # A task keeps 1 MiB of output.
        handle.signal(message, text)
    quorate_cluster.advance(timedelta(hours=25))

    assert '{"question": "Hello"}' in browser.get(f"/chats/{handle.id}").text


def test_a_message_during_the_last_turn_before_a_restart_is_read(
    browser, quorate_cluster, monkeypatch
):
    monkeypatch.setattr("examples.support.agent.TURNS_PER_RESTART", 1)
    chat_id = browser.post("/chats").json()["id"]
    browser.post(f"/chats/{chat_id}/messages", json={"text": "Please refund order 7"})
    with BlockingClient() as client:
        asked = next(e for e in client.handle(chat_id, chat).output() if isinstance(e, Approval))

    sent = browser.post(f"/chats/{chat_id}/messages", json={"text": "And order 8?"})
    browser.post(f"/chats/{chat_id}/approvals", json={"signal": asked.signal, "approved": True})
    quorate_cluster.advance(timedelta(hours=25))

    assert sent.json() == {"id": chat_id}
    shown = browser.get(f"/chats/{chat_id}").text
    assert ("Please refund order 7" in shown, "saddle" in shown) == (True, True)


@pytest.mark.parametrize("has_ended", [False, True])
def test_a_message_after_a_day_of_silence_is_read_by_a_new_chat(
    browser, quorate_cluster, has_ended
):
    old = browser.post("/chats").json()["id"]
    quorate_cluster.run_until_idle()
    with BlockingClient() as client:
        if not has_ended:
            client.pause_queue("default")  # So no worker ends the chat at its timeout.
        quorate_cluster.advance(timedelta(hours=25))

        got = browser.post(f"/chats/{old}/messages", json={"text": "Hello"}).json()["id"]
        client.resume_queue("default")
    quorate_cluster.run_until_idle()

    following = browser.get(f"/chats/{old}").text.partition("event: end\ndata: ")[2].strip()
    assert (got != old, bool(following)) == (has_ended, not has_ended)
    quorate_cluster.advance(timedelta(hours=25))
    assert '{"question": "Hello"}' in browser.get(f"/chats/{following or got}").text


def test_only_a_chat_takes_a_message(browser):
    answers = [
        browser.post(f"/chats/{each}/messages", json={"text": "Hello"})
        for each in (refund.submit(7).id, "nonsense")
    ]

    assert [each.status_code for each in answers] == [404, 404]
