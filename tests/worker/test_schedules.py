"""Schedules that are declared with their handlers, and what handlers know about them."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from datetime import UTC, date, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from quorate import BlockingClient, Context, Submission, schedule, task
from quorate.base.errors import ConfigurationError
from quorate.testing.cluster import MemoryCluster
from quorate.worker.loading.handlers import load_handlers
from quorate.worker.schedules import schedules_of

pytestmark = pytest.mark.slow


@task("tell.moment")
async def tell_moment(context: Context) -> datetime | None:
    return context.scheduled_for


@task("tell.moment.in.process", process=True)
def tell_moment_in_process(context: Context) -> datetime | None:
    return context.scheduled_for


def test_a_handler_learns_the_moment(quorate_cluster: MemoryCluster) -> None:
    quorate_cluster.serve(tell_moment, tell_moment_in_process)
    with BlockingClient(quorate_cluster.url) as client:
        for handler in (tell_moment, tell_moment_in_process):
            client.put_schedule(handler.name, handler.submission(), every=timedelta(hours=1))
            run = client.run_schedule(handler.name)
            moment = client.handle(run["id"], handler).result(timeout=20)
            assert moment == datetime.fromisoformat(run["run_at"])
        assert client.submit(tell_moment).result(timeout=20) is None


def test_a_client_changes_schedules(quorate_cluster: MemoryCluster) -> None:
    starts_at = datetime(2030, 1, 1, tzinfo=UTC)
    with BlockingClient(quorate_cluster.url) as client:
        new = client.put_schedule(
            "yearly", Submission("report", 1), cron="@yearly", starts_at=starts_at, ends_at=None
        )
        would = client.set_schedule("yearly", Submission("report", 2), every=5, dry_run=True)
        paused = client.pause_schedule("yearly", note="holidays")
        resumed = client.resume_schedule("yearly")
        listed, shown = client.schedules(), client.schedule("yearly")
        client.delete_schedule("yearly")

        assert (new["change"], new["starts_at"]) == ("created", "2030-01-01T00:00:00.000Z")
        assert would == {"change": "updated"}
        assert (paused["note"], resumed["paused"]) == ("holidays", False)
        assert listed == [shown] == [resumed]
        assert client.schedules() == []


@pytest.fixture
def module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[str], str]]:
    """Write a module of a program, and return its name."""
    made: list[str] = []

    def write(source: str) -> str:
        name = f"program_{len(made)}"
        made.append(name)
        header = "from datetime import date\nfrom quorate import Context, schedule, task\n"
        (tmp_path / f"{name}.py").write_text(header + source)
        return name

    monkeypatch.syspath_prepend(tmp_path)
    yield write
    for name in made:
        sys.modules.pop(name, None)


REPORT = """
@schedule("0 9 * * mon-fri", timezone="Europe/Berlin")
@schedule(every=60, name="often", arguments={"day": date(2026, 1, 2)}, jitter=5)
@task("report", queue="reports")
def report(context: Context, day: date | None = None) -> None: ...

urgent = report.using(priority="high")
"""


def test_the_schedules_of_a_program_are_found(module: Callable[[str], str]) -> None:
    found = schedules_of(load_handlers([module(REPORT)]).values())

    assert {name: stated.options for name, stated in found.items()} == {
        "often": {"every": 60, "jitter": 5},
        "report": {"cron": "0 9 * * mon-fri", "timezone": "Europe/Berlin"},
    }
    assert found["often"].task.data == date(2026, 1, 2).isoformat()
    assert found["often"].task.options == {"queue": "reports"}


def test_two_schedules_of_one_name_are_refused(module: Callable[[str], str]) -> None:
    other = REPORT.replace('@task("report"', '@task("other"')

    with pytest.raises(ConfigurationError, match="two handlers have a schedule called 'often'"):
        schedules_of(load_handlers([module(REPORT), module(other)]).values())


@pytest.mark.parametrize(
    ("cron", "options", "said"),
    [
        (None, {}, "needs either a cron expression or `every`"),
        ("@daily", {"every": 5}, "needs either a cron expression or `every`"),
        ("@daily", {"evry": 5}, "unknown options of a schedule: evry"),
        ("61 * * * *", {}, "invalid cron expression '61 \\* \\* \\* \\*': the minute must"),
        ("*/90 * * * *", {}, "the step of the minute must be at most 60, not 90: .* use `every`"),
        (None, {"every": 900, "timezone": "Asia/Tokyo"}, "only to an interval of whole days"),
        ("@daily", {"timezone": "Mars"}, "unknown time zone 'Mars'"),
        (
            "@daily",
            {"name": "x", "arguments": {"x": 1}},
            "tell.moment: got an unexpected keyword argument 'x'",
        ),
        ("@daily", {}, "two schedules called 'tell.moment'"),
    ],
)
def test_a_mistake_is_reported_where_it_is_made(
    cron: str | None, options: dict[str, Any], said: str
) -> None:
    handler = schedule("@hourly")(tell_moment.using())

    with pytest.raises((TypeError, ValueError), match=said):
        schedule(cron, **options)(handler)


def test_the_decorators_have_an_order() -> None:
    with pytest.raises(TypeError, match="write @schedule above @task"):
        schedule("@daily")(print)  # type: ignore[type-var]
