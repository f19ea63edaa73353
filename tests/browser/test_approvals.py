"""An agent's approvals, in a real browser."""

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect
from pydantic_ai import Tool

from tests.browser.visits import HOSTILE, take_picture
from tests.pydantic_ai.conftest import start
from tests.pydantic_ai.scripted import Script, echo

__all__ = ["start"]


def refund(order: int, reason: str) -> str:
    return f"paid {order}" if reason else ""


def agent(**options):
    calls = [("refund", {"order": each, "reason": f"broken {HOSTILE}"}) for each in (7, 2**60)]
    return Script(calls, echo).agent(Tool(refund, requires_approval=True), **options)


def answer(tab, verb):
    tab.locator("#main").get_by_role("button", name=verb, exact=True).click()
    tab.get_by_role("dialog").get_by_role("button", name=verb).click()


def test_each_call_is_shown_and_answered(visit, quorate_cluster, start):
    handle = start(agent(), replay=False)
    quorate_cluster.run_until_idle()
    size = {"width": 360, "height": 900}
    opened = visit(quorate_cluster.url, viewport=size, color_scheme="dark")
    tab = opened.open("tasks")
    tab.get_by_role("link", name="Review refund").click()
    card = tab.get_by_role("region", name="Approval")

    expect(card).to_contain_text('"order": 7')
    take_picture(tab, "approval")
    assert tab.evaluate("document.documentElement.scrollWidth") <= 360
    assert tab.locator("#main img, #main script").count() == 0
    assert [(each["id"], each["nodes"]) for each in Axe().run(tab).response["violations"]] == []
    answer(tab, "Approve")
    expect(card).to_contain_text("are rounded here")
    answer(tab, "Deny")

    expect(card).to_have_count(0)
    assert handle.result(timeout=30) == "paid 7 The tool call was denied."
    assert opened.errors == []


def test_an_encrypted_call_shows_only_its_tool(visit, quorate_cluster, start):
    handle = start(agent(encrypt=True), replay=False)
    quorate_cluster.run_until_idle()

    tab = visit(quorate_cluster.url).open(f"tasks/{handle.id}")

    card = tab.get_by_role("region", name="Approval")
    expect(card).to_contain_text("The agent wants to call refund")
    expect(card).to_contain_text("cannot be shown")
    take_picture(tab, "approval-encrypted")
