"""`quorate output`, and the logs that `quorate task` shows."""

import json

from quorate import BlockingClient
from tests.node.worker.emitting_handlers import tell_plain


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
    with BlockingClient(quorate_cluster.url) as client:
        task_id = client.submit("chatty").id
        (lease,) = client.lease(client.register()["worker_id"])
        batch = {"id": task_id, "lease_token": lease["lease_token"], "offset": 0, "lines": [line]}
        client.call("keep_logs", batch)
    arguments = ("task", task_id, "--url", quorate_cluster.url)

    text = command_line.run(*arguments).stdout
    told = json.loads(command_line.run(*arguments, "--json").stdout)

    assert text.endswith("\n\nattempt 1 logged\n2030-01-31T12:00:00.000Z INFO shop hi\n")
    assert told["logs"] == [line | {"level": "info"}]
