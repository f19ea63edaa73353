"""A Celery task in the dashboard, in a real browser. `QUORATE_TEST_BROWSER=1` runs this test."""

import os

import pytest
from celery import Celery
from playwright.sync_api import expect


@pytest.mark.integration
@pytest.mark.skipif(not os.environ.get("QUORATE_TEST_BROWSER"), reason="it needs a browser")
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
