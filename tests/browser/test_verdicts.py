"""The overview explains each problem of the nodes in a sentence, with its remedy."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from playwright.sync_api import Browser, Page

from quorate.testing.cluster import MemoryCluster
from tests.browser.patience import PATIENCE_MS

CALL = """async ([name, values]) => {
  const script = document.querySelector("script[type=module]").src;
  const verdicts = await import(new URL("verdicts.js", script));
  return verdicts[name](...values);
}"""


@pytest.fixture(scope="module")
def tab(browser: Browser) -> Iterator[Page]:
    """An open dashboard. The tests call the functions of its scripts."""
    with MemoryCluster() as cluster:
        tab = browser.new_page()
        tab.set_default_timeout(PATIENCE_MS)
        tab.goto(cluster.url)
        yield tab
        tab.close()


def verdict(tab: Page, name: str, *values: object) -> tuple[str, str]:
    """The colour and the text of a verdict."""
    found: Any = tab.evaluate(CALL, [name, values])
    return found["colour"], found["text"].replace("\N{NO-BREAK SPACE}", " ")


def node(id_: str, **cluster: object) -> dict[str, object]:
    """A node that answers, in the format of `GET /cluster/nodes`."""
    view = {
        "quorum": True,
        "leader": "node1",
        "commit_index": 9,
        "applied_index": 9,
        "sync_seconds": 0.005,
        "unfinished_bytes": 10,
        "unfinished_bytes_max": 100,
    }
    return {"id": id_, "cluster": view | cluster, "error": None}


def nodes(*changed: dict[str, object]) -> list[dict[str, object]]:
    """Three nodes, with changes to some of them."""
    by_id = {str(each["id"]): each for each in (*map(node, ("node1", "node2", "node3")), *changed)}
    return list(by_id.values())


def test_a_dead_node_is_to_be_started_again(tab: Page) -> None:
    dead = {"id": "node3", "cluster": None, "error": "it does not answer"}

    colour, text = verdict(tab, "ofCluster", nodes(dead))

    assert colour == "warn"
    assert text == (
        "node3 does not answer. Tasks continue, but would stop if one more node failed. "
        "Start it again."
    )


def test_a_full_disk_names_its_limit(tab: Page) -> None:
    full = node("node1", unfinished_stored_bytes=99, unfinished_stored_bytes_max=100)

    colour, text = verdict(tab, "ofCluster", nodes(full))

    assert colour == "bad"
    assert "raise --disk-bytes-max" in text


def test_a_full_memory_refuses_tasks(tab: Page) -> None:
    colour, text = verdict(tab, "ofCluster", nodes(node("node1", unfinished_bytes=99)))
    nearly = verdict(tab, "ofCluster", nodes(node("node1", unfinished_bytes=85)))

    unlimited = [node("node1", unfinished_bytes_max=None)]
    assert verdict(tab, "ofCluster", unlimited)[0] == "good"
    assert colour == "bad"
    assert "is full, so new tasks are refused. Add workers, purge a queue" in text
    assert nearly[0] == "warn"
    assert nearly[1].startswith("85 % of the memory for unfinished tasks is used.")


@pytest.mark.parametrize(
    ("slow", "cause", "advice"),
    [
        (["node2"], "The disk of node2 is slow", "Tasks do not wait for it now. Check"),
        (["node1"], "The disk of node1 is slow", "Transfer leadership to another node, and check"),
        (["node1", "node2"], "The disks of node1 and node2 are slow", "All tasks wait for them."),
    ],
)
def test_a_slow_disk_is_named(tab: Page, slow: list[str], cause: str, advice: str) -> None:
    listed = nodes(*(node(id_, sync_seconds=0.5) for id_ in slow))

    colour, text = verdict(tab, "ofCluster", listed)

    assert colour == "warn"
    assert text.startswith(f"{cause}: writes take up to 500 ms.")
    assert advice in text


def test_cron_is_put_in_words_unless_they_would_mislead(tab: Page) -> None:
    words = {
        "@daily": "every day at 00:00",
        "*/10 * * * * *": "every 10 seconds",
        "30 8 * * mon-fri": "at 08:30, Monday to Friday",
        "*/15 9-17 * * 1,7": "every 15 minutes from 09:00 to 17:59, Monday and Sunday",
        "5 */6 * jan,jul *": "every 6 hours at :05, in January and July",
        "0 9,18 L * *": "at 09:00 and 18:00, on the last day of the month",
    } | {same: same for same in ("*/7 * * * *", "0 0 13 * fri", "0 0 * * 5#1", "0 0 */2 * *")}
    call = CALL.replace("verdicts.js", "cron.js")

    assert {cron: tab.evaluate(call, ["inWords", [cron]]) for cron in words} == words


@pytest.mark.parametrize(
    ("began", "counts", "rates"),
    [
        ("00:00", [7_200, 7_200, 600], [1, 1, 1]),
        ("03:55", [None, 300, 600], [None, 1, 1]),
        ("04:09", [0, 0, 60], [None, None, 1]),
    ],
)
def test_rates_cover_only_the_time_in_which_the_cluster_counted(tab, began, counts, rates):
    times = {"since": "00:00", "until": "04:10", "counted_since": began}
    window = {name: f"2030-01-01T{time}Z" for name, time in times.items()} | {"step_seconds": 7_200}
    call = CALL.replace("verdicts.js", "statistics.js")

    assert tab.evaluate(call, ["perSecond", [counts, window]]) == rates


def test_a_node_that_does_not_vote_is_named_with_the_member_that_it_waits_for(tab: Page) -> None:
    members = [{"id": "node2", "waits_for": ["node1"]}]
    listed = [
        {"id": "node1", "cluster": None, "error": "refused"},
        node("node2", quorum=False, leader=None, members=members),
        node("node3", quorum=False, leader=None, members=members),
    ]

    colour, text = verdict(tab, "ofCluster", listed)

    assert colour == "bad"
    assert text.startswith("node2 has an older copy of its data")
    assert text.endswith("quorate cluster continue-without node1")


@pytest.mark.parametrize(
    ("field", "colour", "words"),
    [
        ("lost_backups", "bad", "quorate resubmit"),
        ("damaged_files", "warn", "Check the disk"),
        ("missing_bodies", "bad", "is damaged"),
        ("evidence_files", "warn", "healed after a bug"),
    ],
)
def test_lost_tasks_and_damaged_files_are_shown(tab: Page, field, colour, words) -> None:
    found = verdict(tab, "ofCluster", nodes(node("node3", **{field: 1})))

    assert found[0] == colour
    assert "node3" in found[1]
    assert words in found[1]


def test_a_node_that_has_halted_is_shown_before_all_else(tab: Page) -> None:
    halted = node("node3", trouble={"message": "halted at log entry 7"}, lost_backups=1)

    colour, text = verdict(tab, "ofCluster", nodes(halted))

    assert (colour, text.startswith("node3 has halted at log entry 7.")) == ("bad", True)


def test_the_node_that_has_outlived_a_majority_is_named(tab: Page) -> None:
    listed = [
        node(id_, quorum=False, leader=None, majority_lost=id_ == "node2")
        for id_ in ("node1", "node2", "node3")
    ]

    colour, text = verdict(tab, "ofCluster", listed)

    assert colour == "bad"
    assert text.endswith("Keep the data of node2, and run: quorate doctor")


@pytest.mark.parametrize(
    ("view", "colour", "words"),
    [
        ({"disk_free_bytes": 9, "disk_bytes": 50, "disk_bytes_max": 100}, "bad", "nearly full"),
        ({"disk_free_bytes": 9, "disk_bytes": 95, "disk_bytes_max": 100}, "good", "leads"),
        ({"disk_free_bytes": None, "disk_bytes": 50, "disk_bytes_max": 100}, "good", "leads"),
        ({"backup_age_seconds": 121, "backup_interval_seconds": 60}, "warn", "overdue"),
        ({"backup_age_seconds": 119, "backup_interval_seconds": 60}, "good", "leads"),
        ({"certificates": {"tls-cert": "2020-01-01T00:00:00Z"}}, "warn", "certificate"),
        ({"certificates": {"tls-cert": "2999-01-01T00:00:00Z"}}, "good", "leads"),
        ({"clock_error": -60}, "warn", "clock of node1"),
        ({"refused_types": 2}, "warn", "2 task types"),
    ],
)
def test_what_a_node_reports_of_itself_is_not_overlooked(tab, view, colour, words):
    found, text = verdict(tab, "ofCluster", nodes(node("node1", **view)))

    assert found == colour
    assert words in text
