"""The pages show a pause, and each way to end it works."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

from playwright.sync_api import expect

from quorate import Client
from tests.browser.test_step_keys import confirm
from tests.browser.visits import take_picture
from tests.paused_workflows import ERROR, pause
from tests.waiting import until


async def pause_four(url):
    async with Client(url) as client:
        ids = [await pause(client, "shop") for _ in range(3)]
        return *ids, await pause(client, "shop", child_queue="depot")


def test_a_pause_is_shown_and_can_be_ended_in_each_way(visit, quorate_cluster, client):
    with ThreadPoolExecutor() as thread:  # Playwright has an event loop on this one.
        ids = thread.submit(asyncio.run, pause_four(quorate_cluster.url)).result()
    given, failed, resumed, parent = ids
    visitor = visit(quorate_cluster.url)

    def statuses(task_id):
        return [step["status"] for step in client.steps(task_id)]

    for name, page, text in (
        ("overview", "", "4 tasks are paused"),
        ("failures", "failures", "4 tasks are paused until a resume"),
        ("workflows", "workflows", "a resume of ship"),
        ("list", "tasks?paused=true", f"ship#1: {ERROR}"),
        ("parent", f"tasks/{parent}", "The step ship#1 of the task"),
        ("task", f"tasks/{given}", f"The step ship#1 has paused: {ERROR}"),
    ):
        tab = visitor.open(page)
        expect(tab.locator("#main")).to_contain_text(text)
        take_picture(tab, f"paused-{name}")

    tab.get_by_role("button", name="Resume with its result…").click()
    tab.get_by_label("Result, in JSON").fill("7")
    tab.get_by_role("button", name="Continue").click()
    expect(tab.get_by_role("dialog")).to_contain_text("Get their results: ship#1")
    confirm(tab)
    until(lambda: statuses(given) == ["completed"])

    visitor.open(f"tasks/{failed}").get_by_role("button", name="Let it fail…").click()
    expect(tab.get_by_role("dialog")).to_contain_text("Fail: ship#1")
    take_picture(tab, "paused-fail")
    confirm(tab)
    until(lambda: statuses(failed) == ["failed"])

    visitor.open(f"tasks/{resumed}").get_by_role("button", name="Resume", exact=True).click()
    confirm(tab)
    until(lambda: client.task(resumed)["status"] == "pending")

    visitor.open("").get_by_role("button", name="Repair…").click()
    tab.get_by_role("button", name="Repair 1 task").click()
    until(lambda: "paused" not in client.task(parent))
    assert visitor.errors == []
