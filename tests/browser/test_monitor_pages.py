"""The dashboard with the role `monitor`."""

import asyncio
import re
from concurrent.futures import ThreadPoolExecutor

from playwright.sync_api import expect

from quorate.testing.cluster import MemoryCluster
from tests.browser.patience import PATIENCE_MS
from tests.browser.test_login import log_in
from tests.marked_cluster import Marked
from tests.tokens import write_tokens

LINKS = """() => [...document.querySelectorAll('a[href^="#/"]')].map((a) => a.hash)"""


def test_each_link_that_a_monitor_is_offered_leads_to_a_page(browser, tmp_path):
    tokens, errors = write_tokens(tmp_path / "tokens"), []
    with MemoryCluster(tokens_file=tmp_path / "tokens") as cluster, browser.new_page() as tab:
        with ThreadPoolExecutor() as pool:  # Playwright has this thread's event loop.
            marked = pool.submit(asyncio.run, Marked().fill(cluster.url, tokens["admin"])).result()
        tab.set_default_timeout(PATIENCE_MS)
        tab.on("pageerror", lambda error: errors.append(error.message))
        tab.goto(f"{cluster.url}/#/store")
        log_in(tab, tokens["monitor"])
        expect(tab.get_by_text("the content of tasks is hidden")).to_be_visible()
        expect(tab.get_by_text("Your token does not allow this")).to_be_visible()

        found = walk(tab)

    assert {f"#/tasks/{each}" for each in marked.tasks.values()} <= set(found)
    assert errors == []


def walk(tab):
    """Open each page, use each filter once, and return the addresses."""
    found, kinds = ["#/"], {"#/"}
    for address in found:
        tab.evaluate("(to) => { main.ariaBusy = 'true'; location.hash = to; }", address)
        expect(tab.locator("#main")).to_have_attribute("aria-busy", "false")
        assert "The node says" not in tab.inner_text("#main"), address
        for link in tab.evaluate(LINKS):
            parts = {part.partition("=")[0] for part in re.split("[?&]", link)}
            if not parts <= kinds:
                kinds |= parts
                found.append(link)
    return found
