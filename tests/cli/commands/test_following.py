"""`quorate output`, and the logs that `quorate task` shows."""

import json

import pytest

from quorate import BlockingClient
from tests.worker.emitting_handlers import tell_plain

pytestmark = pytest.mark.slow


def test_output_is_printed_as_lines_as_text_or_as_json(quorate_cluster, command_line):
    quorate_cluster.serve(tell_plain)
    task_id = tell_plain.submit(["He", "llo\x1b", {"a": 1}, "!"], "no luck").id

    runs = [
        command_line.run("output", task_id, "--url", quorate_cluster.url, *form)
        for form in ((), ("--text",), ("--json",))
    ]

    assert [run.stdout for run in runs] == [
        'He\nllo\\x1b\n{"a": 1}\n!\n',
        'Hello\\x1b\n{"a": 1}\n!\n',
        '"He"\n"llo\\u001b"\n{"a": 1}\n"!"\n',
    ]
    assert (runs[0].returncode, "no luck" in runs[0].stderr) == (1, True)


def test_a_task_is_shown_with_its_logs(quorate_cluster, command_line):
    line = {"time": "2030-01-31T12:00:00.000Z", "attempt": 1, "logger": "shop", "message": "hi"}
    lines = [line | {"run": 1}, line | {"run": 2}]
    with BlockingClient(quorate_cluster.url) as client:
        task_id = client.submit("chatty").id
        (lease,) = client.lease(client.register()["worker_id"])
        batch = {"id": task_id, "lease_token": lease["lease_token"], "offset": 0, "lines": lines}
        client.call("keep_logs", batch)
    arguments = ("task", task_id, "--url", quorate_cluster.url)

    text = command_line.run(*arguments).stdout
    told = json.loads(command_line.run(*arguments, "--json").stdout)

    shown = "2030-01-31T12:00:00.000Z INFO shop hi\n"
    assert text.endswith(f"\n\nattempt 1 logged\n{shown}\nattempt 1 logged in run 2\n{shown}")
    assert told["logs"] == [each | {"level": "info"} for each in lines]


def test_asking_for_logs_points_to_the_command_that_shows_them(command_line):
    done = command_line.run("logs", "some-id")

    assert (done.returncode, "`quorate task ID`" in done.stderr) == (2, True)
