"""The examples of `docs/guide/from-celery.md` run."""

from __future__ import annotations

import importlib
import re
import sys
from pathlib import Path
from typing import Any

import pytest

from quorate import BlockingClient, Context, Handler, TaskFailed
from quorate.node.testing.cluster import MemoryCluster

PAGE = Path(__file__).resolve().parents[1] / "docs/guide/from-celery.md"


@pytest.fixture
def shop(quorate_cluster: MemoryCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """A module with all of the page's examples for Quorate, and a worker for it."""
    examples = re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)
    source = "\n\n".join(each for each in examples if not each.startswith("# Celery"))
    name = "examples_from_celery"
    (tmp_path / f"{name}.py").write_text(
        source.replace("http://127.0.0.1:5000", quorate_cluster.url)
    )
    monkeypatch.syspath_prepend(tmp_path)
    # The module would keep the address of an earlier test.
    monkeypatch.delitem(sys.modules, name, raising=False)
    module = importlib.import_module(name)
    quorate_cluster.serve(*(each for each in vars(module).values() if isinstance(each, Handler)))
    return module


def test_the_examples_run(quorate_cluster: MemoryCluster, shop: Any) -> None:
    with BlockingClient(quorate_cluster.url) as client:
        resized = client.submit(shop.resize, "a.png", 200)
        greeted = client.submit(shop.greet, "World")

        assert resized.result(timeout=20) == "a.png is 200 pixels wide"
        assert greeted.result(timeout=20) == "Hello World"


def test_the_chain_the_group_and_the_chords_run(quorate_cluster: MemoryCluster, shop: Any) -> None:
    chapters = ["one two", "three"]
    with BlockingClient(quorate_cluster.url) as client:
        handles = [
            client.submit(shop.article, "one two"),
            client.submit(shop.lengths, chapters),
            client.submit(shop.book, chapters),
            shop.submit_book(client, chapters),
        ]

        assert [each.result(timeout=20) for each in handles] == ["2 words", [2, 1], 3, 3]


def test_the_example_of_retries_retries_and_gives_up(
    quorate_cluster: MemoryCluster, shop: Any
) -> None:
    with BlockingClient(quorate_cluster.url) as client:
        unanswered = client.submit(shop.charge.using(backoff={"initial": 0}), 500)
        invalid = client.submit(shop.charge, -1)

        assert unanswered.result(timeout=20) == 500
        assert unanswered.task()["attempts"] == 1
        with pytest.raises(TaskFailed, match="cannot charge -1 cents"):
            invalid.result(timeout=20)


def test_the_example_of_a_schedule_states_one(shop: Any) -> None:
    (schedule,) = shop.report.schedules

    assert (schedule.name, schedule.options["cron"]) == ("report", "0 9 * * mon-fri")
    assert shop.report(Context(), **schedule.arguments) == "the report for eu"
