"""The overview explains each problem in a sentence that names the cause and the remedy."""

from __future__ import annotations

import os
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest
from playwright.sync_api import Browser, Page

from quorate.node.testing.cluster import MemoryCluster
from tests.browser.patience import PATIENCE_MS

pytestmark = pytest.mark.skipif(
    not os.environ.get("QUORATE_TEST_BROWSER"), reason="QUORATE_TEST_BROWSER is not set"
)

NOW = datetime.now(UTC).isoformat()
NO_HISTORY = {"leader_since": NOW, "steps": {"failed": [0], "retrying": [0]}}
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


def queue(name: str, pending: int, *, paused: bool = False, oldest: int = 5) -> dict[str, object]:
    return {"name": name, "depth": {"pending": pending}, "paused": paused, "oldest_seconds": oldest}


def waiting(reason: str, detail: str) -> dict[str, object]:
    return task("pending", waiting_for=reason, waiting_detail=detail)


def task(status: str, error: str | None = None, **fields: object) -> dict[str, object]:
    return {
        "id": "1",
        "type": "charge",
        "queue": "default",
        "status": status,
        "error": error,
        "deliveries": 1,
        "started_at": NOW,
    } | fields


def code(*sample: dict[str, object], **found: object) -> dict[str, object]:
    """The arguments of `ofCode` for tasks of one type."""
    samples = [{"latest": sample[0], "tasks": sample}] if sample else []
    return {"dead": 0, "latest": sample[0] if sample else None, "samples": samples} | found


def test_a_dead_node_is_to_be_started_again(tab: Page) -> None:
    dead = {"id": "node3", "cluster": None, "error": "it does not answer"}

    colour, text = verdict(tab, "ofCluster", nodes(dead), NO_HISTORY)

    assert colour == "warn"
    assert text == (
        "node3 does not answer. Tasks go on, but would stop if one more node failed. "
        "Start it again."
    )


def test_a_full_disk_names_its_limit(tab: Page) -> None:
    full = node("node1", unfinished_stored_bytes=99, unfinished_stored_bytes_max=100)

    colour, text = verdict(tab, "ofCluster", nodes(full), NO_HISTORY)

    assert colour == "bad"
    assert "raise --disk-bytes-max" in text


def test_a_full_memory_refuses_tasks(tab: Page) -> None:
    colour, text = verdict(tab, "ofCluster", nodes(node("node1", unfinished_bytes=99)), NO_HISTORY)
    nearly = verdict(tab, "ofCluster", nodes(node("node1", unfinished_bytes=85)), NO_HISTORY)

    unlimited = [node("node1", unfinished_bytes_max=None)]
    assert verdict(tab, "ofCluster", unlimited, NO_HISTORY)[0] == "good"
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

    colour, text = verdict(tab, "ofCluster", listed, NO_HISTORY)

    assert colour == "warn"
    assert text.startswith(f"{cause}: writes take up to 0.5 s.")
    assert advice in text


def test_a_stuck_queue_is_paused_or_has_no_worker(tab: Page) -> None:
    queues = [queue("default", 2), queue("images", 3, paused=True)]

    reason = waiting("worker", "no worker serves the type charge in the queue default")

    paused = verdict(tab, "ofQueues", queues, None)
    unserved = verdict(tab, "ofQueues", queues, reason)

    assert paused[0] == "warn"
    assert "3 tasks are in the queue images, which is paused: resume it." in paused[1]
    assert unserved[0] == "bad"
    assert "No worker serves the type charge in the queue default: start one" in unserved[1]


@pytest.mark.parametrize(
    ("reason", "detail", "advice"),
    [
        ("limit:openai", "it takes 1 of the limit openai: 1 of 1 are in use", "raise the limit."),
        ("slot", "no worker that can run this task has a free slot", "Start more workers."),
    ],
)
def test_a_queue_that_waits_for_long_says_for_what(
    tab: Page, reason: str, detail: str, advice: str
) -> None:
    stuck = waiting(reason, detail)

    soon = verdict(tab, "ofQueues", [queue("default", 9)], stuck)
    colour, text = verdict(tab, "ofQueues", [queue("default", 9, oldest=120)], stuck)

    assert soon == ("good", "9 tasks wait, the oldest for 5 s.")
    assert colour == "warn"
    assert f"In the queue default, tasks wait for up to 2 min: {detail}." in text
    assert text.endswith(advice)


def test_a_type_that_fails_every_time_is_seen_before_an_attempt_was_the_last(tab: Page) -> None:
    failing = [task("retrying", "ValueError: declined")] * 3

    broken = verdict(tab, "ofCode", code(*failing), NO_HISTORY)
    mixed = verdict(tab, "ofCode", code(*failing, task("completed")), NO_HISTORY)

    assert broken == (
        "bad",
        "charge fails every time, 3 tasks in a row: ValueError: declined",
    )
    assert mixed[0] != "bad"


def test_a_task_that_kills_its_workers_is_named_and_a_bystander_is_not(tab: Page) -> None:
    error = "the worker was lost once while it ran only this task: the task runs alone again"
    killer = task("pending", error, deliveries=2)
    unlucky = task("processing", error, deliveries=2)

    assert tab.evaluate(CALL, ["hasLostWorkers", [killer]])
    assert not tab.evaluate(CALL, ["hasLostWorkers", [unlucky]])
    assert not tab.evaluate(CALL, ["hasLostWorkers", [task("pending")]])
    colour, text = verdict(tab, "ofCode", code(killer=killer), NO_HISTORY)
    assert colour == "bad"
    assert text.startswith("A task of the type charge seems to kill its workers: 2 were lost")


def test_a_node_that_does_not_vote_is_named_with_the_member_that_it_waits_for(tab: Page) -> None:
    members = [{"id": "node2", "waits_for": ["node1"]}]
    listed = [
        {"id": "node1", "cluster": None, "error": "refused"},
        node("node2", quorum=False, leader=None, members=members),
        node("node3", quorum=False, leader=None, members=members),
    ]

    colour, text = verdict(tab, "ofCluster", listed, NO_HISTORY)

    assert colour == "bad"
    assert text.startswith("node2 has an older copy of its data")
    assert text.endswith("quorate cluster continue-without node1")


@pytest.mark.parametrize(
    ("field", "colour", "words"),
    [
        ("lost_backups", "bad", "quorate resubmit"),
        ("damaged_files", "warn", "Check the disk"),
        ("missing_bodies", "bad", "is damaged"),
    ],
)
def test_lost_tasks_and_damaged_files_are_shown(tab: Page, field, colour, words) -> None:
    found = verdict(tab, "ofCluster", nodes(node("node3", **{field: 1})), NO_HISTORY)

    assert found[0] == colour
    assert "node3" in found[1]
    assert words in found[1]
