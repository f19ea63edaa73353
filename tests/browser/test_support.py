"""Support finds a document in a named cluster."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

from playwright.sync_api import expect

from quorate import BlockingClient
from tests.browser.patience import PATIENCE_MS
from tests.browser.test_login import log_in
from tests.browser.visits import take_picture
from tests.conftest import one_node
from tests.marked_cluster import Marked, marker
from tests.tokens import write_tokens

NAME = "production <i>EU</i>"


def test_support_finds_a_document_and_only_a_reader_is_recorded(browser, command_line, tmp_path):
    tokens, errors = write_tokens(tmp_path / "tokens"), []
    command_line.environment |= {
        "QUORATE_TOKENS_FILE": str(tmp_path / "tokens"),
        "QUORATE_TOKEN": tokens["admin"],
        "QUORATE_CLUSTER_NAME": NAME,
        "QUORATE_MONITOR_META": "customer,document",
        "QUORATE_MONITOR_STEPS": marker("type"),
        "QUORATE_AUDIT_READS_BY": "read,monitor",
    }
    with one_node(command_line) as (url,), browser.new_page() as tab:
        with BlockingClient(url, token=tokens["submit"]) as client:
            meta = {"customer": "C-7", "document": "D-1042", "email": "private"}
            document = client.submit("scan", "private", queue="docs", meta=meta).id
        with ThreadPoolExecutor() as pool:  # Playwright has this thread's event loop.
            marked = pool.submit(asyncio.run, Marked().fill(url, tokens["admin"])).result()
        tab.set_default_timeout(PATIENCE_MS)
        tab.on("pageerror", lambda error: errors.append(error.message))
        tab.goto(f"{url}/#/tasks")
        log_in(tab, tokens["monitor"])
        expect(tab).to_have_title(f"{NAME} · Tasks · Quorate")
        expect(tab.locator(".brand")).to_contain_text(NAME)

        tab.get_by_label("Search").fill("D-1042")
        tab.keyboard.press("Enter")
        expect(tab.get_by_label("document")).to_have_value("D-1042")
        expect(tab.locator("tbody tr")).to_have_count(1)
        take_picture(tab, "support-list")
        tab.get_by_role("link", name="scan").click()
        expect(tab.get_by_role("link", name="D-1042")).to_be_visible()
        assert "private" not in tab.content()
        take_picture(tab, "support-task")
        tab.goto(f"{url}/#/tasks/{marked.tasks['blocked']}")
        expect(tab.get_by_text(marker("failed_step")).first).to_be_visible()
        take_picture(tab, "support-steps")

        tab.get_by_role("button", name="Log out").click()
        expect(tab.get_by_label("Token")).to_be_visible()
        tab.goto(f"{url}/#/tasks/{document}")
        log_in(tab, tokens["read"])
        expect(tab.get_by_text('"private"').first).to_be_visible()
        tab.goto(f"{url}/#/audit?action=read_task")
        expect(tab.locator("tbody tr")).to_have_count(1)
        expect(tab.locator("tbody tr")).to_contain_text(document[:8])
        take_picture(tab, "support-audit")

    assert errors == []
