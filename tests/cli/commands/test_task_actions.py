"""`quorate tasks`, `errors`, `cancel`, `retry` and `delete` with filters, on a real node."""

from __future__ import annotations

import pytest

from tests.cli.commands.test_queues import Quorate, lines, queue, quorate  # noqa: F401 - Fixtures.

pytestmark = pytest.mark.slow


def test_tasks_are_found_counted_and_changed_by_filters(
    quorate: Quorate,  # noqa: F811 - The fixture.
    queue: str,  # noqa: F811 - The fixture.
) -> None:
    task = {"type": "a", "data": "card declined", "queue": queue}
    file = lines(task | {"meta": {"customer": "42"}}, task | {"data": 1}, task)
    first, _, third = quorate.run("submit", "--batch", "-", given=file).stdout.split()

    found = quorate.told("tasks", "--queue", queue, "--text", "declined")
    of_customer = quorate.told("tasks", "--queue", queue, "--meta", "customer=42")
    counted = quorate.run("cancel", "--queue", queue, "--text", "declined", "--dry-run")
    declined = quorate.run("cancel", "--queue", queue, given="n\n")
    cancelled = quorate.run("cancel", "--queue", queue, "--text", "declined", "--yes")
    retried = quorate.run("retry", "--queue", queue, "--status", "cancelled")
    by_id = quorate.run("delete", first)
    deleted = quorate.run("delete", "--queue", queue, given="y\n")

    assert [task["id"] for task in found] == [third, first]
    assert [task["id"] for task in of_customer] == [first]
    assert counted.stdout == "2 tasks would be cancelled\n"
    assert "Cancel 3 tasks?" in declined.stderr
    assert declined.returncode != 0
    assert cancelled.stdout == "2 tasks cancelled\n"
    assert retried.stdout == "2 tasks resumed\n"
    assert by_id.stdout == f"{first}  removed\n"
    assert deleted.stdout == "2 tasks deleted\n"
    assert quorate.told("errors", "--queue", queue) == []


def test_a_question_that_nobody_can_answer_names_the_option(
    quorate: Quorate,  # noqa: F811 - The fixture.
    queue: str,  # noqa: F811 - The fixture.
) -> None:
    task_id = quorate.run("submit", "a", "--queue", queue).stdout.strip()

    cancelled = quorate.run("cancel", "--queue", queue, given="")
    purged = quorate.run("queues", "purge", queue, given="")

    for done in (cancelled, purged):
        assert (done.returncode, "use --yes" in done.stderr) == (2, True)
    assert [task["id"] for task in quorate.told("tasks", "--queue", queue)] == [task_id]


def test_a_task_can_be_submitted_for_a_time(
    quorate: Quorate,  # noqa: F811 - The fixture.
    queue: str,  # noqa: F811 - The fixture.
) -> None:
    time = "2999-01-31T12:00:00+01:00"

    submitted = quorate.told("submit", "a", "--queue", queue, "--run-at", time)

    assert (submitted[0]["status"], submitted[0]["run_at"]) == (
        "scheduled",
        "2999-01-31T11:00:00.000Z",
    )


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["retry"], "give either IDs, or filters or --all"),
        (["cancel", "x", "--type", "a"], "give either IDs, or filters or --all"),
        (["wake", "x", "--dry-run"], "--dry-run requires filters or --all"),
        (["delete", "--yes"], "give either IDs, or filters or --all"),
        (["tasks", "--meta", "customer"], "--meta customer: it must be NAME=VALUE"),
        (["tasks", "--meta", "a=1", "--meta", "a=2"], "--meta a has two values"),
        (["submit", "a", "--run-at", "2026-02-30T10:00:00Z"], "there is no 2026-02-30"),
        (["retry", "--status", "pending"], "must be one of failed, cancelled, expired"),
        (["retry", "--status", "completed"], "use `quorate copy`"),
        (["retry", "--status", "retrying"], "use `quorate run-now`"),
    ],
)
def test_wrong_usage_is_explained(
    quorate: Quorate,  # noqa: F811 - The fixture.
    arguments: list[str],
    message: str,
) -> None:
    done = quorate.run(*arguments)

    assert done.returncode == 2
    assert message in done.stderr
