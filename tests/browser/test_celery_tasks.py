"""Celery tasks in the dashboard, in a real browser."""

from celery import Celery
from playwright.sync_api import expect

from tests.browser.visits import take_picture
from tests.celery.conftest import WAIT, Site


def test_hidden_arguments_appear_only_on_request(visit, quorate_cluster):
    broker = quorate_cluster.url.replace("http", "quorate")
    with Celery(broker=broker, set_as_current=False, fixups=set()) as app:
        task_id = app.send_task("log_in", ["hunter2"], argsrepr="(hidden)").id
    opened = visit(quorate_cluster.url)

    for path in ("tasks", f"tasks/{task_id}"):
        tab = opened.open(path)
        expect(tab.get_by_text("(hidden)").first).to_be_visible()
        expect(tab.get_by_text("hunter2")).to_be_hidden()
    tab.get_by_text("Celery's message").click()

    expect(tab.get_by_text("hunter2")).to_be_visible()


def test_a_retried_task_leads_to_its_next_attempt(visit, quorate_cluster, tmp_path):
    with Site([quorate_cluster.url], tmp_path) as site:
        site.worker("solo")
        result = site.job("retry_once").delay()
        result.get(timeout=WAIT)
        tab = visit(quorate_cluster.url).open(f"tasks/{result.id}")

        expect(tab.locator(".why")).to_contain_text("Celery retries it as a new task.")
        take_picture(tab, "celery-retry")
        tab.get_by_role("link", name="Later attempts").click()
        tab.locator(".tasks").get_by_role("link", name="jobs.retry_once").click()

        expect(tab.locator(".block", has_text="Result").first).to_contain_text("second")
