"""The report of a run in a real browser: wide and narrow, in light and dark mode."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Literal

import pytest
from playwright.sync_api import Browser, Page

from quorate.chaos.report import Record, page
from tests.browser.contrast import CONTRAST_MIN, LEAST_CONTRAST
from tests.browser.patience import PATIENCE_MS
from tests.chaos.sample_records import broken_record, held_record, hostile_record

RECORDS = (held_record, broken_record, hostile_record)
WIDTHS = (400, 1400)
SCHEMES: tuple[Literal["light", "dark"], ...] = ("light", "dark")


class Opened:
    """A page in the browser, with its console messages and its requests."""

    def __init__(self, browser: Browser, file: Path, width: int, scheme: str) -> None:
        context = browser.new_context(
            viewport={"width": width, "height": 900},
            color_scheme=scheme,  # type: ignore[arg-type]
        )
        context.set_default_timeout(PATIENCE_MS)
        self.view: Page = context.new_page()
        self.said: list[str] = []
        self.asked: list[str] = []
        self.view.on("console", lambda message: self.said.append(message.text))
        self.view.on("pageerror", lambda error: self.said.append(str(error)))
        self.view.on("request", lambda request: self.asked.append(request.url))
        self.view.on("dialog", lambda dialog: self.said.append(dialog.message))
        self.url = file.as_uri()
        self.view.goto(self.url)


Open = Callable[..., Opened]


@pytest.fixture
def open_page(browser: Browser, tmp_path: Path) -> Iterator[Open]:
    """Open the report of a record."""
    opened: list[Opened] = []

    def open_(make: Callable[[], Record], width: int, scheme: str) -> Opened:
        file = tmp_path / f"{make.__name__}.html"
        file.write_text(page(make()), encoding="utf-8")
        opened.append(Opened(browser, file, width, scheme))
        return opened[-1]

    yield open_
    for each in opened:
        each.view.context.close()


@pytest.mark.parametrize(("width", "scheme"), list(zip(WIDTHS, SCHEMES, strict=True)))
@pytest.mark.parametrize("make", RECORDS, ids=lambda make: make.__name__)
def test_a_page_fits_is_quiet_and_asks_nobody(
    open_page: Open, make: Callable[[], Record], width: int, scheme: str
) -> None:
    opened = open_page(make, width, scheme)
    opened.view.evaluate("document.querySelectorAll('details').forEach((each) => each.open = true)")
    _take_picture(opened.view, f"{make.__name__}-{width}-{scheme}")

    wide = opened.view.evaluate("document.documentElement.scrollWidth")
    assert wide <= width
    assert opened.said == []
    assert opened.asked == [opened.url]


@pytest.mark.parametrize("scheme", SCHEMES)
@pytest.mark.parametrize("make", [held_record, broken_record], ids=lambda make: make.__name__)
def test_all_text_stands_out_from_its_ground(
    open_page: Open, make: Callable[[], Record], scheme: str
) -> None:
    least = open_page(make, 1400, scheme).view.evaluate(LEAST_CONTRAST)

    assert least["ratio"] >= CONTRAST_MIN, least


@pytest.mark.parametrize(("width", "shown"), [(400, "narrow"), (1400, "wide")])
def test_each_width_has_a_figure_of_its_own(open_page: Open, width: int, shown: str) -> None:
    view = open_page(held_record, width, "light").view

    kinds = {
        kind: [each.is_visible() for each in view.locator(f"figure > .{kind}").all()]
        for kind in ("wide", "narrow")
    }
    assert kinds == {kind: [kind == shown] * 2 for kind in kinds}


def test_whoever_has_it_read_aloud_finds_tables_and_pictures_even_where_it_is_narrow(
    open_page: Open,
) -> None:
    view = open_page(held_record, 400, "light").view

    assert view.get_by_role("img").count() == 2
    assert view.get_by_role("table", name="Promises").is_visible()
    assert view.get_by_role("rowheader", name="linearizable").is_visible()


@pytest.mark.parametrize("width", WIDTHS)
def test_captions_and_cells_have_room(open_page: Open, width: int) -> None:
    view = open_page(held_record, width, "light").view

    boxes = [each.bounding_box() for each in view.locator("main > section > .scroll caption").all()]
    assert all(box is not None and box["width"] >= width / 2 for box in boxes)
    assert all(box is not None and box["height"] <= 50 for box in boxes)


def _take_picture(view: Page, name: str) -> None:
    folder = os.environ.get("QUORATE_TEST_SCREENSHOTS")
    if folder:
        view.screenshot(path=Path(folder) / f"{name}.png", full_page=True, timeout=PATIENCE_MS)
