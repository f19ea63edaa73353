"""`using(limits=…)` adds to the limits that a handler has."""

import pytest

from quorate import BlockingClient, Context, Limit, task
from quorate.cli.commands.checked_tasks import Application

crm = Limit("crm", concurrency=9)
plan = Limit("plan", concurrency=9)


@task(limits={crm: 2})
def sync() -> None:
    pass


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ([[plan]], {"crm": 2, "plan": 1}),
        ([{"crm": 3}], {"crm": 3}),
        ([["a"], ["b"]], {"crm": 2, "a": 1, "b": 1}),
        ([{crm: 0, plan: 1}], {"plan": 1}),
        ([[]], {}),
        ([[plan], None], {"crm": 2}),
    ],
)
def test_limits_are_added_unless_they_are_removed_explicitly(changes, expected):
    handler = sync
    for limits in changes:
        handler = handler.using(limits=limits)

    assert handler.submission().body()["limits"] == expected


def test_a_child_keeps_the_limits_of_its_handler(quorate_cluster):
    @task("parent")
    async def parent(context: Context) -> None:
        await context.step("sync", sync).using(limits=[plan])

    BlockingClient().set_limit("plan", concurrency=9)
    quorate_cluster.serve(parent, sync)
    parent.submit().result(60)

    assert [child["limits"] for child in BlockingClient().tasks(type=sync.name)] == [
        {"crm": 2, "plan": 1}
    ]


def test_the_command_line_adds_to_the_limits_that_its_app_declares():
    body = {"type": sync.name, "limits": {"plan": 1}}

    Application([__name__]).prepare(body, body)

    assert body["limits"] == {"crm": 2, "plan": 1}
