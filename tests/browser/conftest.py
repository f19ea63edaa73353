"""Headless Chromium for the tests of web pages, which run only with `QUORATE_TEST_BROWSER=1`.

They use Debian's `chromium`, or the program that `QUORATE_TEST_CHROMIUM` names.
`QUORATE_TEST_SCREENSHOTS` names a folder for pictures, for people to look at.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from typing import Any

import pytest
from playwright.sync_api import Browser, Page, sync_playwright

from quorate import BlockingClient
from quorate.testing.cluster import MemoryCluster
from tests.browser.patience import PATIENCE_MS
from tests.browser.visits import OpenTab, Visit


@pytest.fixture(scope="session")
def chromium() -> str:
    """The path of Chromium. If it is wanted but not installed, the tests fail."""
    if not os.environ.get("QUORATE_TEST_BROWSER"):
        pytest.skip("QUORATE_TEST_BROWSER is not set")
    path = os.environ.get("QUORATE_TEST_CHROMIUM") or shutil.which("chromium")
    if path is None:
        pytest.fail("no chromium is installed: apt-get install -y chromium")
    return path


@pytest.fixture(scope="module")
def browser(chromium: str) -> Iterator[Browser]:
    """It ends with each module, because Playwright occupies the event loop of this thread."""
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=chromium, args=["--no-sandbox", "--disable-gpu"], timeout=PATIENCE_MS
        )
        yield browser
        browser.close()


@pytest.fixture
def visit(browser: Browser) -> Iterator[OpenTab]:
    """Open a tab and close it after the test, because an open page keeps sending requests."""
    tabs: list[Page] = []

    def open_(url: str, **options: Any) -> Visit:
        tabs.append(browser.new_page(**options))
        return Visit(tabs[-1], url)

    yield open_
    for tab in tabs:
        tab.close()


@pytest.fixture
def client(quorate_cluster: MemoryCluster) -> Iterator[BlockingClient]:
    with BlockingClient(quorate_cluster.url) as client:
        yield client
