"""The dashboard reads messages as nodes write them. `QUORATE_TEST_BROWSER=1` runs these tests."""

import os
from pathlib import Path
from urllib.parse import quote

import pytest

from quorate.cluster.state_machine.step_values import STOPPED
from quorate.cluster.state_machine.workflows.resuming import AnewOptions

pytestmark = pytest.mark.skipif(
    not os.environ.get("QUORATE_TEST_BROWSER"), reason="QUORATE_TEST_BROWSER is not set"
)

SOURCE = Path(__file__).resolve().parents[2] / "gateway" / "dashboard" / "frozen_texts.js"


@pytest.fixture(scope="module")
def read(browser):
    """Call a function of the module in the browser."""
    url = f"data:text/javascript,{quote(SOURCE.read_text(encoding='utf-8'))}"
    call = "async ([url, name, value]) => (await import(url))[name](value)"
    with browser.new_page() as tab:
        yield lambda name, value: tab.evaluate(call, [url, name, value])


def test_the_children_to_start_anew_are_read_as_they_were_written(read):
    options = AnewOptions(["b", "c"]).to_text()

    assert read("stoppedBy", {"status": "failed", "error": f"{STOPPED}: a{options}"}) == ["b", "c"]
    assert read("stoppedBy", {"status": "failed", "error": f"OSError: a{options}"}) == []
