"""The replay of a simulated run, in a browser."""

import re

import pytest

from quorate.chaos.exercises.grading import EXERCISES, Trial
from quorate.chaos.exercises.runs import FIGURE_8
from quorate.chaos.exercises.starters.commit import is_committed
from quorate.chaos.simulation.replay.page import page

MARKUP = "</script><img src=x> $title"


@pytest.fixture
def replay(browser, tmp_path):
    tab = browser.new_page(offline=True, viewport={"width": 390, "height": 800})

    def open_(rule):
        trial = Trial(EXERCISES["commit"], rule, FIGURE_8)
        content = page(trial.recording, trial.run(), title=MARKUP)
        (file := tmp_path / "replay.html").write_text(content, encoding="utf-8")
        tab.goto(file.as_uri())
        return tab

    yield open_
    tab.close()


def test_it_opens_at_the_violation_and_marks_the_entry(replay):
    tab = replay(is_committed)

    index, term = re.search(
        r"node2 lacks entry (\d+) of term (\d+)", tab.inner_text("#now")
    ).groups()
    assert tab.inner_text("th.marked") == f"◆{index}"
    has_it = [each == term for each in tab.locator("td.marked").all_inner_texts()]
    assert has_it == [True, False, True]
    assert tab.evaluate("document.documentElement.scrollWidth") == 390


def test_keys_and_clicks_step_through_the_run(replay):
    tab = replay(is_committed)

    tab.keyboard.press("ArrowLeft")
    assert re.search(r"node1 commits .* returned True", tab.inner_text("#now"), re.DOTALL)
    tab.keyboard.press("m")
    assert "node3 appends" in tab.inner_text("#now")
    tab.keyboard.press("Home")
    assert tab.locator("td.marked .entry").count() == 0
    tab.click("#steps >> text=node2 is down")
    assert "node2: down" in tab.inner_text("#logs")
    assert "node1 → node3 is blocked" in tab.inner_text("#messages")
    tab.select_option("#detail", label="every message")
    assert "I have stored your log" in tab.inner_text("#steps")
    tab.click("#last")
    assert "BROKEN" in tab.inner_text("#now")


def test_what_a_student_has_written_stays_text(replay):
    tab = replay(lambda _leader, _entry: MARKUP)

    assert tab.inner_text("header").count(MARKUP) == 2
    assert MARKUP in tab.inner_text("#now")
    assert tab.locator("img").count() == 0
