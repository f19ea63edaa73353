"""The example's chat and its timeline, in a real browser."""

import re
import socket
import threading

import pytest
import uvicorn
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from examples.support.agent import chat, refund
from examples.support.web import app
from tests.browser.test_approvals import answer
from tests.browser.visits import HOSTILE, take_picture


@pytest.fixture
def page(quorate_cluster, visit):
    quorate_cluster.serve(chat, refund)
    server = uvicorn.Server(uvicorn.Config(app, log_config=None, ws="none", loop="asyncio"))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        serving = threading.Thread(target=server.run, args=([listener],))
        serving.start()
        opened = visit(f"http://127.0.0.1:{listener.getsockname()[1]}")
        opened.tab.goto(opened.url)
        yield opened
        opened.tab.close()
        server.should_exit = True
        serving.join()


def say(tab, text):
    tab.get_by_label("Message").fill(text)
    tab.get_by_role("button", name="Send").click()


def test_the_page_and_the_dashboard_approve_refunds(page, visit, quorate_cluster):
    tab = page.tab
    say(tab, "Please refund order 7")
    tab.get_by_role("button", name="Approve").click()
    expect(tab.locator(".answer").last).to_contain_text("for order 7.")
    say(tab, "And refund order 8, too")
    expect(tab.locator("fieldset")).to_have_count(2)
    tab.reload()
    expect(tab.locator("fieldset:enabled")).to_contain_text('refund {"order":8}')
    take_picture(tab, "agent-chat")
    assert Axe().run(tab).violations_count == 0

    dashboard = visit(quorate_cluster.url, viewport={"width": 1400, "height": 900})
    timeline = dashboard.open(f"tasks/{tab.url.partition('#')[2]}")
    row = timeline.locator(".steps tr", has_text="support 1/model 2")
    expect(row).to_contain_text(re.compile(r"scripted: \d+ tokens in, \d+ out"))
    take_picture(timeline, "agent-timeline")
    answer(timeline, "Approve")

    expect(tab.locator(".answer").last).to_contain_text("for order 8.")
    say(tab, HOSTILE)
    expect(tab.locator(".question").last).to_have_text(HOSTILE)
    assert page.errors == dashboard.errors == []
