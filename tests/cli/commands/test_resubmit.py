"""`quorate resubmit` puts back tasks that were deleted after a backup."""

import gzip
import json

import pytest

from quorate import BlockingClient
from quorate.base.backups.body_frames import is_bodies
from quorate.base.backups.snapshot_frames import FrameReader
from quorate.cluster.snapshots.file import frames
from quorate.protocol.wire.ids import new_id
from tests.intervals import DECADE
from tests.runs_by_hand import child, run_next

pytestmark = pytest.mark.slow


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
        client.call("put_schedule", {"name": queue, "every": DECADE, "task": task})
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


def test_steps_run_again_only_on_request(command_line, small_cluster, quorate_cluster):
    type_ = new_id()
    with BlockingClient(small_cluster[0]) as client:
        first = client.submit(f"before {type_}").id
        since = str(client.task_events(first)[0]["index"])
        second = client.submit(f"before {type_}", depends_on=[first]).id
        begun = client.submit(type_).id
        run_next(client, type_, child("pay#1", f"in {type_}"), until=["pay#1"])
        last = client.submit(type_, depends_on=[second, begun], on_dependency="run").id
        client.signal(begun, "ok", b"yes", id="first")
        client.backup(command_line.directory / "b")
        for each in (last, begun, first):
            client.cancel(each, force=True)
    arguments = ("resubmit", "b", "--from-index", since, "--url", quorate_cluster.url)

    careful = command_line.run(*arguments)
    repeating = command_line.run(*arguments, "--repeat-steps")

    assert (careful.stdout.split(), repeating.stdout.split()) == ([first, second], [begun, last])
    for reason in ("a parent", "saved steps", "a dependency"):
        assert f"left out: 1 task with {reason}" in careful.stderr
    with BlockingClient(quorate_cluster.url) as client:
        assert client.task(last)["depends_on"] == [second, begun]
        assert client.signal(begun, "ok", b"yes", id="first")["duplicate"]
        assert [step["result"] for step in client.steps(begun)] == [b"yes"]


def test_the_intact_tasks_of_a_backup_come_back(command_line, small_cluster, quorate_cluster):
    queue, path = new_id(), command_line.directory / "b"
    with BlockingClient(small_cluster[0]) as client:
        _, small = (client.submit("t", data, queue=queue).id for data in ("x" * 1_000, "x"))
        client.backup(path)
    contents = [each for each in FrameReader().feed(path.read_bytes()) if not is_bodies(each)]
    path.write_bytes(b"".join(frames(contents)))

    checked = command_line.run("restore", "--check", "b")
    done = command_line.run("resubmit", "b", "--queue", queue, "--url", quorate_cluster.url)

    assert (checked.returncode, "missing bodies" in checked.stderr) == (1, True)
    assert (done.returncode, done.stdout) == (1, f"{small}\n")
    assert "left out: 1 task whose data is damaged" in done.stderr


def test_debounced_tasks_are_reported_and_come_back_only_on_request(command_line, small_cluster):
    queue = new_id()
    arguments = ("resubmit", "b", "--queue", queue, "--url", small_cluster[0])
    with BlockingClient(small_cluster[0]) as client:
        _, lost = (client.submit(queue, data, queue=queue, debounce=600).id for data in "ab")
        client.backup(command_line.directory / "b")
        client.call("delete_task", {"id": lost})

        careful = command_line.run(*arguments)
        asked = command_line.run(*arguments, "--debounced")

        assert (careful.stdout, asked.stdout) == ("", f"{lost}\n")
        assert careful.stderr.count("left out: 1 task with debounce") == 2
        assert client.task(lost)["status"] == "pending"


def test_a_derived_task_keeps_its_tenant_without_its_origin(
    command_line, small_cluster, quorate_cluster
):
    tenant = new_id()
    with BlockingClient(small_cluster[0]) as client:
        origin = client.submit("t", queue=new_id(), tenant=tenant)
        derived = client.submit("t", queue=tenant, origin=origin.id)
    command_line.run("backup", "b", "--url", small_cluster[0])

    command_line.run("resubmit", "b", "--queue", tenant, "--url", quorate_cluster.url)

    with BlockingClient(quorate_cluster.url) as client:
        assert [each["id"] for each in client.tasks(tenant=tenant)] == [derived.id]
