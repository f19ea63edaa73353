"""`quorate resubmit` puts back tasks that were deleted after a backup."""

import gzip
import json

from quorate import BlockingClient
from quorate.gateway.wire.ids import new_id


def test_only_the_missing_tasks_of_the_chosen_queue_come_back(command_line, small_cluster):
    def run(*arguments):
        done = command_line.run(*arguments, "--url", small_cluster[0])
        assert done.returncode == 0, done.stderr
        return done

    queue, other = new_id(), new_id()
    _, deleted, unchosen = (
        run("submit", "t", '{"$bytes": "AAE="}', "--queue", each, "--delay", "600").stdout.strip()
        for each in (queue, queue, other)
    )
    with BlockingClient(small_cluster[0]) as client:
        task = {"type": "t", "data": 1, "queue": queue}
        client.call("put_schedule", {"name": queue, "every": 3_600, "task": task})
    scheduled = json.loads(run("schedules", "run", queue, "--json").stdout)["id"]
    before = json.loads(run("task", deleted, "--json").stdout)
    run("backup", "b")
    run("schedules", "delete", queue)
    for each in (deleted, unchosen, scheduled):
        run("cancel", each)
    for each in (queue, other):
        run("delete", "--queue", each, "--status", "cancelled", "--yes")

    listed = run("resubmit", "b", "--queue", queue, "--dry-run")
    done = run("resubmit", "b", "--queue", queue)

    assert listed.stdout == done.stdout == f"{deleted}\n"
    assert done.stderr.startswith(
        "1 task submitted; the cluster already has 1\nleft out: 1 task of"
    )
    after = json.loads(run("task", deleted, "--json").stdout)
    assert (after["data"], after["run_at"]) == (before["data"], before["run_at"])


def test_a_compressed_backup_is_not_called_damaged(command_line, tmp_path):
    (tmp_path / "b.gz").write_bytes(gzip.compress(b"QSN1"))

    done = command_line.run("resubmit", "b.gz")

    assert done.returncode == 1
    assert done.stderr == "quorate: the backup is compressed; unpack it with gunzip first\n"
