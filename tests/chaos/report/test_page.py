"""A report is complete, readable without colours, and safe even if the data contains markup."""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from dataclasses import replace
from html.parser import HTMLParser
from itertools import pairwise
from pathlib import Path

import pytest

from quorate.chaos.checkers.serving import PROBE
from quorate.chaos.lab.history import Type
from quorate.chaos.lab.worker_runs import WorkerRun
from quorate.chaos.report import Record, page
from quorate.chaos.report.sections import STORY_LINES_MAX
from quorate.chaos.report.style import STYLE
from tests.chaos.sample_records import (
    HOSTILE,
    NODES,
    broken_record,
    held_record,
    hostile_record,
    row,
)

RECORDS = (held_record, broken_record, hostile_record)
VOID = {"meta", "br"}
DOCUMENT = {"html", "head", "meta", "title", "style", "body", "header", "main", "section"}
WORDS = {
    "h1",
    "h2",
    "h3",
    "p",
    "span",
    "strong",
    "b",
    "blockquote",
    "ol",
    "ul",
    "li",
    "time",
    "pre",
}
TABLES = {"div", "table", "caption", "thead", "tbody", "tr", "th", "td"}
FIGURES = {"figure", "figcaption", "svg", "desc", "g", "line", "rect", "path", "text"}
TAGS = DOCUMENT | WORDS | TABLES | FIGURES | {"details", "summary", "code"}


class Page(HTMLParser):
    """A parsed page: its elements in order, and their text."""

    def __init__(self, source: str) -> None:
        super().__init__(convert_charrefs=True)
        self.source = source
        self.elements: list[tuple[str, dict[str, str | None]]] = []
        self.texts: list[str] = []
        self._open: list[str] = []
        self.feed(source)
        self.close()
        assert not self._open, f"never closed: {self._open}"

    def handle_starttag(self, tag: str, attributes: list[tuple[str, str | None]]) -> None:
        self.elements.append((tag, dict(attributes)))
        if tag not in VOID:
            self._open.append(tag)

    def handle_startendtag(self, tag: str, attributes: list[tuple[str, str | None]]) -> None:
        self.elements.append((tag, dict(attributes)))

    def handle_endtag(self, tag: str) -> None:
        assert self._open.pop() == tag

    def handle_data(self, text: str) -> None:
        self.texts.append(text)

    @property
    def text(self) -> str:
        return " ".join("".join(f"{text} " for text in self.texts).split())

    @property
    def transcript(self) -> str:
        """The text of the page, one element per line."""
        lines = (" ".join(text.split()) for text in self.texts if text != STYLE)
        return "".join(f"{line}\n" for line in lines if line)

    def all(self, tag: str) -> list[dict[str, str | None]]:
        return [attributes for name, attributes in self.elements if name == tag]


@pytest.fixture(params=RECORDS, ids=lambda record: record.__name__)
def parsed(request: pytest.FixtureRequest) -> Page:
    """The parsed page of each record. Parsing checks that all elements are closed."""
    record: Callable[[], Record] = request.param
    return Page(page(record()))


def test_a_page_needs_nothing_but_itself(parsed: Page) -> None:
    names = {name for _tag, attributes in parsed.elements for name in attributes}

    assert {tag for tag, _attributes in parsed.elements} <= TAGS
    assert not names & {"src", "href", "srcset", "data", "action", "style"}
    assert not [name for name in names if name.startswith("on")]
    assert "url(" not in parsed.source.partition("</style>")[0]
    assert "@import" not in parsed.source.partition("</style>")[0]


def test_the_browser_is_told_to_run_and_fetch_nothing(parsed: Page) -> None:
    policies = [each["content"] for each in parsed.all("meta") if "http-equiv" in each]

    assert policies
    assert str(policies[0]).startswith("default-src 'none'; style-src 'unsafe-inline'")


def test_headings_name_every_section_and_skip_no_level(parsed: Page) -> None:
    levels = [int(tag[1]) for tag, _attributes in parsed.elements if re.fullmatch("h[1-6]", tag)]
    ids = [attributes["id"] for _tag, attributes in parsed.elements if "id" in attributes]

    assert levels.count(1) == 1
    assert all(after <= before + 1 for before, after in pairwise(levels))
    assert len(ids) == len(set(ids))
    for section in parsed.all("section"):
        assert section["aria-labelledby"] in ids


def test_pictures_say_in_words_what_they_show(parsed: Page) -> None:
    ids = {attributes.get("id") for _tag, attributes in parsed.elements}
    pictures = parsed.all("svg")

    assert len(pictures) == 4
    for picture in pictures:
        assert picture["role"] == "img"
        assert set(str(picture["aria-labelledby"]).split()) <= ids


def test_tables_have_captions_and_headings(parsed: Page) -> None:
    assert len(parsed.all("table")) == len(parsed.all("caption")) >= 3
    assert {each["scope"] for each in parsed.all("th")} == {"col", "row"}


def test_a_verdict_is_told_by_word_and_sign_not_by_colour_alone() -> None:
    told = Page(page(broken_record())).text

    assert "✕ broken" in told
    assert "✓ held" in told
    assert "? inconclusive" in told


def test_a_page_tells_the_whole_story() -> None:
    record = held_record()
    told = Page(page(record)).text

    assert record.question in told
    assert record.prediction in told
    assert "+5.02 s" in told
    assert "1.02 s" in told
    assert record.next_command in told
    assert "held back: 3,401" in told
    for name in record.promises:
        assert name in told


@pytest.mark.parametrize("make", [held_record, broken_record], ids=lambda make: make.__name__)
def test_a_page_reads_as_it_did(make: Callable[[], Record]) -> None:
    """`QUORATE_REGENERATE=1` writes the expected text again. Check the difference."""
    file = Path(__file__).with_name("report_pages") / f"{make.__name__}.txt"
    told = Page(page(make())).transcript
    if os.environ.get("QUORATE_REGENERATE"):
        file.write_text(told, encoding="utf-8")

    assert told == file.read_text("utf-8")


def test_nobodys_prediction_is_told_as_such() -> None:
    told = Page(page(broken_record())).text

    assert "No prediction was given before this run" in told


def test_what_shows_a_broken_promise_stands_in_the_page() -> None:
    told = Page(page(broken_record())).text

    assert "1 of 300 acknowledged tasks was lost" in told
    assert '+1.00 s client1 to node1: submit {"id": "a"}; +1.01 s: ok {"id": "a"}' in told
    assert "entry 9, term 2: completed, task_id a" in told
    assert "nothing was counted" in told


def test_a_promise_that_held_has_no_witness() -> None:
    assert "Evidence" not in Page(page(held_record())).text


def test_writes_are_counted_by_node_and_answer() -> None:
    told = Page(page(held_record())).text

    assert "node1: 100 writes, 70 done, 0 refused by a rule, 10 failed, 20 unknown" in told
    for node in NODES[1:]:
        assert f"{node}: 100 writes, 100 done, 0 refused by a rule, 0 failed, 0 unknown" in told


def test_malice_stays_text() -> None:
    source = page(hostile_record())

    assert "<script" not in source
    assert "<img" not in source
    assert source.count("</style>") == 1
    assert source.encode()
    assert not re.search(r"[\x00-\x08\x0b\x0c\x0e-\x1f\u202e\ud800]", source)
    for bad in HOSTILE[:4]:
        assert " ".join(bad.split()) in Page(source).text


@pytest.mark.long
def test_fifty_times_the_requests_make_no_larger_a_page_than_can_be_seen() -> None:
    record = held_record()
    few = record.evidence
    rows = [
        each._replace(invoked=each.invoked + number / 1e6)
        for each in few.rows
        for number in range(50)
    ]
    many = replace(record, evidence=replace(few, rows=rows))

    assert len(page(many)) < 2 * len(page(record))


def test_a_long_story_is_folded_and_whole() -> None:
    told = held_record().story[0]

    short, long = (
        page(replace(held_record(), story=[told._replace(text=f"line {n}") for n in range(count)]))
        for count in (STORY_LINES_MAX, STORY_LINES_MAX + 1)
    )

    assert "Show " not in short
    assert f"Show all {STORY_LINES_MAX + 1} lines" in long
    assert f"line {STORY_LINES_MAX}</span>" in long


def test_details_are_told_only_in_the_folded_list() -> None:
    told = held_record().story[0]
    detail = told._replace(text="node1 no longer hears node2", is_detail=True)

    shown, folded = page(replace(held_record(), story=[told, detail])).split("<details>", 1)

    assert detail.text not in shown
    assert detail.text in folded


def test_the_reason_comes_first_if_no_task_was_lost() -> None:
    told = Page(page(replace(held_record(), reason="a follower took over"))).text
    sentence = (
        "A follower took over."
        " None of 1 acknowledged tasks was lost,"
        " and the longest cluster-wide write outage was 2.00 s."
    )

    assert told.index(sentence) < told.index("What happened")


def test_a_loss_comes_before_its_reason() -> None:
    first, *_ = replace(broken_record(), reason="the log was not flushed").findings

    assert first.startswith("1 of 300 acknowledged tasks was lost")
    assert first.endswith(" s. The log was not flushed.")


def test_an_outage_that_never_ended_is_told_as_such() -> None:
    record = held_record()
    rows = [row(1.0, "node1", Type.OK), row(1.1, "node1", Type.FAIL)._replace(returned=6.0)]
    first, *_ = replace(record, evidence=replace(record.evidence, rows=rows)).findings

    assert "writes never resumed" in first


def test_the_reason_comes_first_if_the_cluster_stays_down() -> None:
    record = replace(broken_record(), reason="two disks were empty")
    rows = [row(1.0, "node1", Type.OK), row(1.1, "node1", Type.FAIL)._replace(returned=6.0)]
    first, *_ = replace(record, evidence=replace(record.evidence, rows=rows)).findings

    assert first.startswith("Two disks were empty.")


def test_the_chart_shows_where_the_final_check_begins() -> None:
    record = held_record()
    rows = [row(1.0, "node1"), row(9.0, "node1")._replace(process=f"{PROBE}-node1")]
    checked = replace(record, evidence=replace(record.evidence, rows=rows))

    assert "final check with new tasks" in Page(page(checked)).text
    assert "final check with new tasks" not in Page(page(record)).text


def test_a_refused_cancel_is_no_failure() -> None:
    record = held_record()
    late = row(1.0, "node2", Type.FAIL, f="cancel")._replace(value="not_cancellable")
    told = Page(page(replace(record, evidence=replace(record.evidence, rows=[late])))).text

    assert "node2: 1 writes, 0 done, 1 refused by a rule, 0 failed, 0 unknown" in told


def test_workers_have_lanes_with_their_tasks_and_faults() -> None:
    record = held_record()
    runs = [WorkerRun("worker1", "a", 4.0, 6.0, "released")]
    seen = replace(record.evidence, workers=["worker1"], worker_runs=runs)
    parsed = Page(page(replace(record, evidence=seen)))

    assert "worker1 killed tasks" in parsed.text
    assert "task taken back from the worker" in parsed.text
    assert [each for each in parsed.all("path") if each["class"] == "run lost"]


def test_the_chart_shows_when_a_node_was_out_of_service() -> None:
    record = held_record()
    sights = [
        sight._replace(trouble="halted") if sight.node == "node2" else sight
        for sight in record.evidence.observations
    ]

    assert "out of service" not in page(record)
    assert "out of service" in page(
        replace(record, evidence=replace(record.evidence, observations=sights))
    )


def test_the_legend_explains_only_the_runs_that_are_drawn() -> None:
    record = held_record()
    runs = [WorkerRun("worker1", "a", 4.0, 6.0, "cancelled")]
    seen = replace(record.evidence, workers=["worker1"], worker_runs=runs)
    told = Page(page(replace(record, evidence=seen))).text

    assert "task cancelled or failed" in told
    assert "task completed" not in told


def test_a_short_outage_at_the_right_edge_has_its_text() -> None:
    record = held_record()
    rows = [row(1.0, "node1"), row(30.0, "node1", took=0.7)]
    told = Page(page(replace(record, evidence=replace(record.evidence, rows=rows)))).text

    assert "no write via node1 for 0.7 s" in told
