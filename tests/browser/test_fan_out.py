"""The progress bars of a fan-out move, in the manual's page and in the dashboard."""

from threading import Semaphore

import pytest
from playwright.sync_api import expect

from quorate import task
from tests.browser.visits import take_picture
from tests.manual.pages import block

PAGE = "docs/workflows/children.md"
ROWS = 8


@pytest.fixture
def permits():
    """Each row needs one. Rows may start out of order, if a worker returns prefetched ones."""
    semaphore = Semaphore(0)
    yield semaphore
    semaphore.release(ROWS)


def open_recipe(opened, client, task_id):
    """The browser's router takes the place of the reader's web framework."""
    view, tab = {}, opened.tab
    exec(block(PAGE, "def progress_of"), view)  # noqa: S102 - The code is our own.
    html = block(PAGE, "<progress", "html")
    tab.route("**/import", lambda route: route.fulfill(body=html, content_type="text/html"))
    tab.route("**/progress/ID", lambda to: to.fulfill(json=view["progress_of"](client, task_id)))
    tab.goto(f"{opened.url}/import")
    return tab


def test_the_bars_move_while_the_parent_waits(visit, quorate_cluster, client, permits):
    @task("rows.import", context=False)
    def import_row(_row: int):
        permits.acquire()

    @task("files.import")
    async def import_file(context):
        await context.all(context.step("row", import_row, row) for row in range(ROWS))

    quorate_cluster.serve(import_file, import_row, replay=False)
    handle = import_file.submit()
    recipe = open_recipe(visit(quorate_cluster.url), client, handle.id)
    dashboard = visit(quorate_cluster.url).open(f"tasks/{handle.id}")

    for number in range(1, 5):
        permits.release(ROWS // 4)
        bar = recipe.locator("#bar")
        expect(bar).to_have_js_property("position", number / 4)
        if number == 2:
            shown = f"{ROWS // 2} of {ROWS} children have ended"
            expect(dashboard.locator("#main")).to_contain_text(shown)
            take_picture(dashboard, "fan-out")
            take_picture(recipe, "fan-out-recipe")

    assert handle.ended()["deliveries"] <= 2
