"""The command line with steps, signals, children and dependencies."""

import json
import os
import pty
import re
import subprocess
import sys
from types import SimpleNamespace

import pytest

from quorate import BlockingClient
from quorate.cli.commands.batches import batches
from quorate.cli.commands.events import command_line as log_line
from quorate.cli.commands.events import event_line
from quorate.protocol.wire.ids import new_id
from tests.runs_by_hand import child, limited_agent, run_next

pytestmark = pytest.mark.slow


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield client


@pytest.fixture
def run(quorate_cluster, command_line):
    return lambda *arguments: command_line.run(*arguments, "--url", quorate_cluster.url)


@pytest.fixture
def ids(client):
    """An order with a dependency, a failed child and a grandchild. It waits for a signal."""
    client.submit("order", depends_on=[client.submit("quote")])
    steps = {"name": "reserve#1", "result": 7}, child("pay#1", "pay"), child("ship#1", "ship")
    return SimpleNamespace(
        quote=run_next(client, "quote"),
        order=run_next(client, "order", *steps, until=["signal:ok#1"]),
        pay=run_next(client, "pay", error="no\x1b\nluck"),
        ship=run_next(client, "ship", child("label#1", "label"), until=["label#1"]),
        label=next(client.tasks(type="label"))["id"],
    )


def cells(done):
    return [re.split(r"(?<=\S)  +", line) for line in done.stdout.splitlines()[1:]]


def test_steps_are_listed_with_what_the_task_waits_for(run, ids):
    done = run("task", ids.order, "--steps")

    assert [(*row[:3], row[-1]) for row in cells(done)] == [
        (f"dependency:{ids.quote}", "task", "completed", '"done"'),
        ("reserve#1", "function", "completed", "7"),
        ("pay#1", "task", "failed", r"no\x1b\nluck"),
        ("ship#1", "task", "open", ids.ship),
    ]
    assert done.stderr == "quorate: the task waits for the signal 'ok'\n"
    assert "waits for the signal 'ok'" in run("task", ids.order, "--wait-timeout", "0").stderr


def test_a_step_says_for_which_limit_it_waits(run, client):
    done = run("task", limited_agent(client), "--steps")

    assert re.search(r"ask#2 .* waits for the limit model until \d{4}-", done.stdout)


def test_the_tree_has_dependencies_and_descendants_even_if_they_are_gone(run, ids):
    run("delete", "--parent", ids.order, "--status", "failed", "--yes")

    assert [row[:-1] for row in cells(run("task", ids.order, "--tree"))] == [
        [".", "order", "blocked", ids.order],
        ["  (dependency)", "quote", "completed", ids.quote],
        ["  pay#1", "failed", ids.pay],
        ["  ship#1", "ship", "blocked", ids.ship],
        ["    label#1", "label", "pending", ids.label],
    ]


def test_a_message_starts_its_task_and_is_stored_once(run, client):
    command = ("send", "chat", "say", '"Hi"', "--task-data", "7", "--queue", "chats", "--id", "a")

    first, second = run(*command), run(*command)

    task = client.task(first.stdout.strip())
    assert (second.stdout, "already exists" in second.stderr) == (first.stdout, True)
    assert (task["type"], task["data"], task["queue"]) == ("chat", 7, "chats")
    assert [step["result"] for step in client.steps(task["id"])] == ["Hi"]


def test_a_waiting_task_is_found_and_gets_a_repeated_signal_once(run, client, ids):
    found = json.loads(run("tasks", "--signal", "ok", "--json").stdout)["id"]

    first, second = (run("signal", found, "ok", '{"by": "Ann"}', "--id", "a") for _ in range(2))

    assert first.stdout == second.stdout == "signal:ok#1\n"
    assert (first.stderr, "No new signal was stored" in second.stderr) == ("", True)
    assert client.steps(ids.order)[-1]["result"] == {"by": "Ann"}


def test_a_task_is_cancelled_by_force_and_retried_from_a_step(run, client, ids):
    asked = run("cancel", ids.order)
    forced = run("cancel", ids.order, "--force")
    retried = run("retry", ids.order, "--from", "reserve#1", "--new-keys")

    assert "is being cancelled: its handler decides what is undone" in asked.stderr
    assert (forced.stdout, forced.stderr) == (f"{ids.order}  cancelled\n", "")
    assert retried.stdout == f"{ids.order}  pending\n"
    assert [step["task_id"] for step in client.steps(ids.order)] == [ids.quote]


@pytest.mark.parametrize(
    ("flags", "told"),
    [
        ((), "discarded"),
        (("--signals", "keep"), "reused"),
        (("--signals", "discard"), "discarded"),
    ],
)
def test_a_retry_from_a_step_names_the_later_signals(run, client, ids, flags, told):
    client.signal(ids.order, "ok")
    client.cancel(ids.order, force=True)

    retried = run("retry", ids.order, "--from", "reserve#1", "--new-keys", *flags)

    assert re.search("with new keys: +reserve#1", retried.stderr)
    assert re.findall(r"(\w+) signals: +signal:ok#1", retried.stderr) == [told]


@pytest.mark.long
def test_a_terminal_asks_before_a_retry_overrides_a_cancel(quorate_cluster, client, ids):
    client.signal(ids.order, "ok")
    client.cancel(ids.order, force=True)
    screen, terminal = pty.openpty()
    os.write(screen, b"n\n")

    arguments = ["retry", ids.order, "--from", "reserve#1", "--new-keys"]
    command = [sys.executable, "-m", "quorate", *arguments, "--url", quorate_cluster.url]
    subprocess.run(command, stdin=terminal, stderr=terminal, timeout=60, check=False)
    shown = os.read(screen, 4_096)
    os.close(screen)
    os.close(terminal)

    assert b"THIS WORKFLOW WAS CANCELLED" in shown
    assert f"Resume {ids.order}?".encode() in shown
    assert client.task(ids.order)["status"] == "cancelled"


def test_a_failed_child_is_no_dead_letter(run, ids):
    refused = run("dlq", "retry", ids.pay)

    assert (refused.returncode, f"quorate resume {ids.pay}" in refused.stderr) == (1, True)
    assert cells(run("dlq")) == []


def test_events_name_their_step(client, ids):
    event = next(client.events(task=ids.ship, kind="step", from_oldest=True))

    assert " step=label#1 " in event_line(event)


def test_the_monitor_names_the_task_that_gets_steps(client, ids):
    entries = client.call("cluster_log", {"limit": 100})["entries"]

    lines = [log_line(entry, each) for entry in entries for each in entry["commands"]]

    assert any(re.search(f"add_steps task_id={ids.ship} .*label#1", line) for line in lines)


def test_a_task_is_submitted_with_a_dependency_and_a_notification(run, client):
    first = client.submit("quote").id
    flags = ("--depends-on", first, "--on-dependency", "run", "--notify", "alert=failed,expired")

    task = json.loads(run("submit", "order", *flags, "--json").stdout)

    assert (task["depends_on"], task["on_dependency"]) == ([first], "run")
    assert task["notify"] == {"type": "alert", "on": ["failed", "expired"]}


def test_a_file_with_many_dependencies_is_sent_in_several_requests():
    tasks = [("line", {"depends_on": [new_id()] * 5_000})] * 5

    assert [len(batch.tasks) for batch in batches(tasks)] == [2, 2, 1]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("cancel --all --force", "--force requires IDs"),
        ("retry --all --new-keys", "--from"),
        ("task x --steps --tree", "give only one of"),
        ("signal x ok yes", "a string needs its own quotes"),
    ],
)
def test_wrong_usage_is_explained(run, arguments, message):
    done = run(*arguments.split())

    assert (done.returncode, message in done.stderr) == (2, True)


def test_blocked_workflows_are_woken_by_id_and_by_filters(run, client, ids):
    assert run("wake", "--all", "--dry-run").stdout == "2 tasks would be woken\n"
    assert run("wake", ids.ship).stdout == f"{ids.ship}  pending\n"
    assert "it cannot be woken" in run("wake", ids.quote).stderr

    run("wake", "--signal", "ok")

    assert client.task(ids.order)["status"] == "pending"


@pytest.mark.usefixtures("ids")
def test_blocked_workflows_are_counted_by_type_and_step(run):
    assert sorted(row[:4] for row in cells(run("workflows"))) == [
        ["order", "signal", "ok", "1"],
        ["ship", "child", "label", "1"],
    ]
    assert "there are more, with 1 task;" in run("workflows", "--limit", "1").stderr
    assert run("workflows", "--type", "none").stdout == "no workflow is blocked\n"


@pytest.mark.usefixtures("ids")
def test_a_list_can_leave_out_children(client):
    listed = [(each["type"], each.get("children")) for each in client.tasks(children=False)]

    assert listed == [("order", 2), ("quote", None)]
