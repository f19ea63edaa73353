"""The page on Pydantic AI runs with that library's test model and a real cluster."""

import asyncio
import sys
from datetime import timedelta
from types import SimpleNamespace

import pytest

from quorate import BlockingClient
from tests.manual.pages import block
from tests.manual.printed_workflows import Bank

pytestmark = pytest.mark.long

PAGE = "docs/integrations/pydantic-ai.md"


@pytest.fixture
def page(run, monkeypatch, capsys):
    from pydantic_ai.models.test import TestModel  # noqa: PLC0415 - It takes a second to load.

    model = TestModel(seed=7)  # The seed is also the number that it passes to tools.
    monkeypatch.setitem(sys.modules, "shop", SimpleNamespace(model=model, bank=Bank()))
    module = run(PAGE)
    module.printed = capsys.readouterr().out
    return module


def test_the_first_agent_saves_its_steps_and_streams_its_text(page):
    handle = page.answer.submit("What is in order 7?")

    assert handle.result() == "".join(page.words) == '{"look_up":"a bicycle bell"}'
    names = [step["name"].removesuffix("#1") for step in handle.steps()]
    assert names == block(PAGE, "support 1", "text").splitlines()


def test_the_refund_is_approved(page):
    assert page.printed == block(PAGE, "refund", "text")
    assert page.handle.result() == '{"refund":"paid"}'


def test_the_other_agents_respond(page, quorate_cluster):
    quorate_cluster.run_until_idle()

    assert [each.status for each in quorate_cluster.submitted(page.research)] == ["completed"]
    assert "example.com" in asyncio.run(page.artist.run("Draw")).output
    assert page.consult.submit("Why?").result(timeout=30) == "success (no tool calls)"


def test_the_chat_loses_no_message_at_its_restart(page, quorate_cluster):
    (chat_id,) = {page.on_message("ann", f"Message {number}") for number in range(21)}
    quorate_cluster.advance(timedelta(hours=2))

    (chat,) = quorate_cluster.submitted(page.chat)
    assert (chat.id, chat.status) == (chat_id, "completed")
    assert "".join(BlockingClient().handle(chat_id).output()).count("bell") == 21
