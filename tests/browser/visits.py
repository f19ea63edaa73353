"""What the tests of the dashboard share."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

from playwright.sync_api import Page, expect

from tests.browser.patience import PATIENCE_MS

HOSTILE = "<img src=x onerror=\"document.title='hit'\">'\"</script><b>{{7*7}}</b>\u202e"

expect.set_options(timeout=PATIENCE_MS)


class Visit:
    """A browser tab, and the errors that occurred in it."""

    def __init__(self, tab: Page, url: str) -> None:
        self.url = url
        self.tab = tab
        self.tab.set_default_timeout(PATIENCE_MS)
        self.errors: list[str] = []
        self.tab.on("console", lambda message: self.errors.append(message.text))
        self.tab.on("pageerror", lambda error: self.errors.append(str(error)))

    def open(self, page: str) -> Page:
        """Open a page of the dashboard, and wait for its content."""
        self.tab.goto(f"{self.url}/#/{page}")
        expect(self.tab.locator(".loading")).to_have_count(0)
        expect(self.tab.locator("#main > *").first).to_be_visible()
        return self.tab


OpenTab = Callable[..., Visit]


def take_picture(tab: Page, name: str) -> None:
    """Save a screenshot, if `QUORATE_TEST_SCREENSHOTS` names a folder."""
    folder = os.environ.get("QUORATE_TEST_SCREENSHOTS")
    if folder:
        tab.screenshot(
            path=Path(folder) / f"dashboard-{name}.png", full_page=True, timeout=PATIENCE_MS
        )
