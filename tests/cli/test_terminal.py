"""Text from tasks and users never controls the terminal on which it is printed."""

from __future__ import annotations

import json
import logging
import uuid

import pytest

from quorate import BlockingClient
from quorate.cli.up.narration import HumanNarrator, JsonNarrator
from quorate.logs import JsonFormatter, LineFormatter
from tests.conftest import CommandLine

pytestmark = pytest.mark.slow

# Sets the window's title, clears the screen with a one-character sequence, returns to the start of
# the line, reverses the direction of the text, and colours it.
HOSTILE = "a\x1b]0;title\x07\x9b2J\r\x7f\u202e\x1b[31mz"
SHOWN = r"a\x1b]0;title\x07\u009b2J\r\u007f\u202e\x1b[31mz"


def is_plain(text):
    return text.replace("\n", "").isprintable()


@pytest.fixture(scope="module")
def failed(small_cluster):
    """The options that select the cluster, and the id of a task that has `HOSTILE` everywhere."""
    queue = uuid.uuid4().hex
    with BlockingClient(small_cluster) as client:
        task_id = client.submit("x", HOSTILE, queue=queue, max_attempts=1, tenant=HOSTILE).id
        worker = client.call("register", {"name": HOSTILE, "queues": [queue]})["worker_id"]
        (lease,) = client.call("lease", {"id": worker, "wait": 10})["tasks"]
        raised = {"type": HOSTILE, "traceback": HOSTILE, "attributes": {HOSTILE: HOSTILE}}
        token = lease["lease_token"]
        client.call(
            "fail", {"id": task_id, "lease_token": token, "error": HOSTILE, "exception": raised}
        )
        client.call("leave", {"id": worker})
    return ("--url", small_cluster[0]), task_id


def test_a_failed_task_is_shown_as_text(command_line: CommandLine, failed) -> None:
    url, task_id = failed

    shown = command_line.run("task", task_id, *url).stdout

    assert is_plain(shown)
    assert f"attempt 1 failed with {SHOWN}\n" in shown


def test_json_is_plain_text_with_the_same_value(command_line: CommandLine, failed) -> None:
    url, task_id = failed

    shown = command_line.run("task", task_id, "--json", *url).stdout

    assert is_plain(shown)
    assert json.loads(shown)["error"] == HOSTILE


def test_the_error_of_an_awaited_task_is_shown_as_text(command_line, small_cluster) -> None:
    options = ("--max-attempts", "1", "--wait", "--url", small_cluster[0])

    done = command_line.run("submit", "fail", json.dumps(HOSTILE), *options)

    assert is_plain(done.stderr)
    assert SHOWN in done.stderr


def test_a_refused_line_of_a_batch_is_shown_as_text(command_line, small_cluster) -> None:
    line = json.dumps({"type": "x", HOSTILE: 1})

    done = command_line.run("submit", "--batch", "-", "--url", small_cluster[0], given=line)

    assert is_plain(done.stderr)
    assert SHOWN in done.stderr


def test_the_name_of_a_missing_file_is_shown_as_text(command_line) -> None:
    done = command_line.run("restore", "--check", HOSTILE)

    assert done.stderr == f"quorate: cannot read {SHOWN}: No such file or directory\n"


@pytest.mark.parametrize("formatter", [LineFormatter, JsonFormatter])
def test_a_log_record_is_one_line_of_plain_text(formatter) -> None:
    raised = (ValueError, ValueError(HOSTILE), None)
    record = logging.LogRecord("test", logging.ERROR, "", 0, "%s", (HOSTILE,), raised)

    line = formatter("worker").format(record)

    assert line.isprintable()
    assert line.count(r"\u009b2J") == 2


@pytest.mark.parametrize("narrator", [HumanNarrator, JsonNarrator])
def test_the_output_of_a_child_process_is_shown_as_text(narrator, capsys) -> None:
    narrator().line("worker", HOSTILE)

    shown = capsys.readouterr().out
    assert is_plain(shown)
    assert r"\u009b2J" in shown


@pytest.mark.parametrize("option", ["--data", "--secret-file", "--backup-dir"])
def test_a_dash_is_not_taken_for_the_name_of_a_file(command_line, option) -> None:
    done = command_line.run("node", option, "-", "--log-level", "unknown")

    assert f"Invalid value for '{option}'" in done.stderr
    assert "write ./-" in done.stderr


def test_a_line_feed_in_a_name_starts_no_line(command_line, quorate_cluster) -> None:
    name = "a\nforged\tline"
    with BlockingClient(quorate_cluster.url) as client:
        task_id = client.submit(name, name, tenant=name, key=name).id
        client.call("register", {"name": name, "queues": ["other"]})
    commands = [
        ("check", "quorate.worker.builtin_tasks"),
        ("task", task_id),
        ("tasks",),
        ("workers",),
        ("maintenance", "refuse", name, "--reason", name),
        ("replay", task_id, "quorate.worker.builtin_tasks", "--dry-run"),
    ]

    for command in commands:
        done = command_line.run(*command, "--url", quorate_cluster.url)

        assert "a\\nforged\\tline" in done.stdout + done.stderr, command
        assert "\nforged" not in done.stdout + done.stderr, command
