"""`quorate queues`, `limits`, `dlq`, `task` and similar commands, on a real node."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Mapping
from typing import Any

import pytest

from quorate.cli.commands.batches import BATCH_BYTES_MAX, batches, whole_tasks
from quorate.client.blocking import BlockingClient
from quorate.protocol.wire.frames import FRAME_BYTES_MAX
from quorate.protocol.wire.ids import new_id
from quorate.testing.cluster import MemoryCluster
from quorate.worker.context import Context
from quorate.worker.tasks import task
from tests.conftest import CommandLine

pytestmark = pytest.mark.slow


class Quorate:
    """The command line for one cluster and one queue."""

    def __init__(self, command_line: CommandLine, url: str) -> None:
        self._command_line = command_line
        self._url = url

    def run(self, *arguments: str, given: str = "") -> subprocess.CompletedProcess[str]:
        """Run a command, which may fail."""
        return self._command_line.run(*arguments, given=given, QUORATE_URL=self._url)

    def told(self, *arguments: str, given: str = "") -> list[Any]:
        """What a command prints with `--json`; it must succeed."""
        done = self.run(*arguments, "--json", given=given)
        assert done.returncode == 0, done.stderr
        return [json.loads(line) for line in done.stdout.splitlines()]


@task("idle")
async def idle(_context: Context) -> None: ...


@pytest.fixture
def quorate(command_line: CommandLine, small_cluster: list[str]) -> Quorate:
    """The command line for a cluster with one node and one worker."""
    return Quorate(command_line, small_cluster[0])


@pytest.fixture
def queue() -> str:
    """A queue that no worker serves."""
    return f"queue-{new_id()}"


def lines(*tasks: Mapping[str, object]) -> str:
    return "".join(json.dumps(task) + "\n" for task in tasks)


def test_a_file_s_tasks_are_submitted_in_order(quorate: Quorate, queue: str) -> None:
    ids = [new_id() for _ in range(3)]
    file = lines(*({"id": id_, "type": "a", "data": None, "queue": queue} for id_ in ids))

    done = quorate.run("submit", "--batch", "-", given=file)
    pending = {each["name"]: each["depth"]["pending"] for each in quorate.told("queues")}

    assert done.stdout.split() == ids
    assert pending[queue] == 3
    assert quorate.told("queues", "purge", queue, "--yes")[0]["done"] == 3


def test_each_row_of_a_csv_file_is_a_task(quorate: Quorate, queue: str) -> None:
    file = "\ufeffcity;zip\r\nHelsinki;00100\r\n"

    done = quorate.run("submit", "a", "--batch", "-", "--queue", queue, given=file)
    (task,) = quorate.told("task", done.stdout.strip())

    assert (task["type"], task["data"]) == ("a", {"city": "Helsinki", "zip": "00100"})


def test_a_wrong_line_is_named_and_nothing_of_its_batch_is_taken(
    quorate: Quorate, queue: str
) -> None:
    good = {"type": "a", "data": 1, "queue": queue}

    done = quorate.run("submit", "--batch", "-", given="\n" + lines(good, good | {"priority": 99}))

    assert done.returncode == 1
    assert "line 3: priority must be one of low, normal" in done.stderr
    assert "0 tasks before it were submitted" in done.stderr
    assert quorate.told("tasks", "--queue", queue) == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "told"),
    [
        ("{", "line 1002: not JSON: "),
        ('{"type": "a", "data": NaN}', "line 1002: "),
        ('{"$bytes": ""}', 'line 1002 is not a JSON object: {"$bytes": ""}'),
        (json.dumps({"type": "x" * BATCH_BYTES_MAX, "data": 1}), "line 1002: "),
        (json.dumps({"type": "x" * FRAME_BYTES_MAX, "data": 1}), "line 1002: "),
    ],
)
def test_a_line_that_is_no_task_tells_how_many_before_it_were_taken(
    quorate: Quorate, queue: str, line: str, told: str
) -> None:
    good = {"type": "a", "data": 1, "queue": queue}

    done = quorate.run("submit", "--batch", "-", given=lines(*[good] * 1_001) + line + "\n")

    assert done.returncode == 1
    assert told in done.stderr
    taken = len(done.stdout.split())
    assert f"({taken} tasks before it were submitted)" in done.stderr
    assert quorate.told("queues", "purge", queue, "--yes")[0]["done"] == taken >= 1_000


def test_a_paused_queue_is_shown_as_such_until_it_is_resumed(quorate: Quorate, queue: str) -> None:
    assert quorate.told("queues", "pause", queue)[0]["paused"] is True

    shown = quorate.run("queues").stdout.splitlines()

    assert shown[0].split()[:4] == ["name", "paused", "pending", "scheduled"]
    assert any(line.startswith(f"{queue}  true") for line in shown)
    assert quorate.told("queues", "resume", queue)[0]["paused"] is False


def test_a_queue_s_settings_are_shown_as_they_are_set(quorate: Quorate, queue: str) -> None:
    rate = ("--rate", "10/60", "--burst", "3")
    shown = quorate.run("queues", "set", queue, "--max-concurrency", "5", *rate)
    (reset,) = quorate.told("queues", "set", queue, "--reset")

    assert [line.split(maxsplit=1) for line in shown.stdout.splitlines()] == [
        ["name", queue],
        ["max_concurrency", "5"],
        ["rate", "10 in 60 s, 3 at once"],
        ["weight", "1"],
    ]
    assert reset["settings"]["max_concurrency"] is None


def test_a_change_keeps_the_settings_that_it_does_not_name(command_line, quorate_cluster):
    quorate = Quorate(command_line, quorate_cluster.url)
    rate = {"count": 10, "seconds": 60, "burst": 3}
    with BlockingClient() as client:
        client.set_queue("mail", max_length=9, rate=rate, weight=2, tenant_weights={"a": 2, "b": 3})
        client.set_limit("crm", concurrency=1, rate=rate, per="tenant")

    changes = ("--max-length", "5", "--tenant-weight", "a=4", "--unset", "weight")
    (queue,) = quorate.told("queues", "set", "mail", *changes)
    (limit,) = quorate.told("limits", "set", "crm", "--concurrency", "2", "--unset", "per")

    kept = [queue["settings"][name] for name in ("max_length", "rate", "weight", "tenant_weights")]
    assert kept == [5, rate, 1, {"a": 4, "b": 3}]
    assert (limit["concurrency"], limit["rate"], limit["per"]) == (2, rate, None)


def test_a_paused_limit_is_listed_and_resumed(command_line: CommandLine) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        quorate = Quorate(command_line, cluster.url)
        client.set_limit("crm", concurrency=1)
        origin = new_id()
        child = client.submit("t", None, limits={"crm": 1}, origin=origin)
        client.submit("other", None)
        (lease,) = client.lease(client.register(types=["t"])["worker_id"], wait=10)
        client.fail(child.id, lease["lease_token"], "429", retry_after=600, pause="crm")

        listed = quorate.run("limits").stdout
        (resumed,) = quorate.told("limits", "resume", "crm")
        found = quorate.told("tasks", "--origin", origin)

        assert f"until {client.task(child.id)['retry_at']}" in listed
        assert resumed["paused_until"] is None
        assert [task["id"] for task in found] == [child.id]


def test_a_limit_is_set_listed_and_deleted(quorate: Quorate) -> None:
    made = quorate.run("limits", "set", "openai", "--rate", "100/60", "--per", "tenant")
    listed = quorate.run("limits", "list").stdout.splitlines()
    (shown,) = quorate.told("limits", "show", "openai")
    deleted = quorate.run("limits", "delete", "openai")
    wrong = quorate.run("limits", "set", "openai")

    assert "rate     100 in 60 s" in made.stdout
    assert " ".join(listed[0].split()) == "name concurrency rate per in use waiting owners"
    assert " ".join(listed[1].split()) == "openai 100 in 60 s tenant 0 0"
    assert (shown["rate"]["count"], shown["in_use"]) == (100, 0)
    assert "openai  deleted" in deleted.stdout
    assert (wrong.returncode, quorate.told("limits")) == (2, [])


def test_a_skipped_task_is_a_failure_only_with_strict(command_line) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        quorate = Quorate(command_line, cluster.url)
        client.submit("t")
        (run,) = client.lease(client.register(steps=True)["worker_id"])

        deletions = [quorate.run("delete", "--all", "--strict", *yes) for yes in ([], ["--yes"])]
        client.suspend(run["id"], run["lease_token"], [["signal:go#1"]])
        purges = [
            quorate.run("queues", "purge", "default", "--yes", *options)
            for options in ([], ["--strict"], ["--strict", "--no-wait"])
        ]

    assert [each.returncode for each in deletions] == [1, 1]
    assert [each.returncode for each in purges] == [0, 1, 2]
    assert "1 task skipped" in purges[0].stderr


def test_a_deletion_reports_a_running_task_and_an_erasure_removes_it(command_line) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        quorate = Quorate(command_line, cluster.url)
        for _ in range(2):
            client.submit("t", tenant="acme")
        worker = client.register(slots=1)["worker_id"]
        client.lease(worker)

        some = quorate.run("delete", "--tenant", "acme", "--yes")
        none = quorate.run("delete", "--tenant", "acme")
        client.leave(worker)
        declined = quorate.run("tenants", "erase", "acme", given="n\n")
        erased = quorate.run("tenants", "erase", "acme", given="y\n")
        mistyped = quorate.run("tenants", "erase", "acmee", "--yes")

    assert (some.returncode, some.stdout) == (0, "1 task deleted\n")
    assert "1 task skipped" in some.stderr
    assert (none.returncode, "running tasks match" in none.stderr) == (0, True)
    assert declined.returncode != 0
    assert (erased.returncode, erased.stdout.splitlines()[0].strip()) == (0, "1 task deleted")
    _count, _node, caveat = erased.stdout.splitlines()
    assert "docs/operating/erasing.md#what-is-not-erased" in caveat
    assert "no task had the tenant 'acmee'" in mistyped.stderr


def test_a_task_is_submitted_with_flow_control(quorate: Quorate, queue: str) -> None:
    options = ("--key", "a", "--key-on-failure", "hold", "--tenant", "acme", "--limit", "db=2")
    (task,) = quorate.told("submit", "t", "--queue", queue, *options, "--unique", "60")
    (again,) = quorate.told(
        "submit", "t", "--queue", queue, "--tenant", "acme", "--unique", "unfinished"
    )

    assert (task["key"], task["key_on_failure"], task["tenant"]) == ("a", "hold", "acme")
    assert (task["limits"], task["unique"], again["id"]) == ({"db": 2}, 60, task["id"])


def test_a_task_is_submitted_with_lists_and_objects(quorate, queue):
    times = ("--ttl", "60", "--retention", "0.5", "--backoff", "initial=1", "--backoff", "jitter=0")
    labels = ("--requires", "gpu", "--requires", "arm", "--meta", "query=a=1", "--meta", "b=")

    (task,) = quorate.told("submit", "t", "--queue", queue, "--priority", "7", *times, *labels)

    assert (task["ttl"], task["retention"], task["priority"]) == (60, 0.5, 7)
    assert task["backoff"] == {"initial": 1, "multiplier": 2, "max": 3600, "jitter": 0}
    assert (task["requires"], task["meta"]) == (["arm", "gpu"], {"query": "a=1", "b": ""})


def test_a_purge_asks_first(quorate: Quorate, queue: str) -> None:
    quorate.told("submit", "a", "1", "--queue", queue)

    done = quorate.run("queues", "purge", queue, given="n\n")

    assert done.returncode == 130
    assert "Delete all waiting tasks of" in done.stderr
    assert len(quorate.told("tasks", "--queue", queue)) == 1
    assert quorate.run("queues", "purge", queue, given="y\n").stdout == "1 task deleted\n"


def test_dead_letters_are_listed_put_back_and_removed(quorate: Quorate) -> None:
    quorate.told("delete", "--all", "--yes")  # Other tests leave dead letters.
    submit = ("submit", "fail", '"broken"', "--max-attempts", "1", "--wait")
    for _ in range(2):
        assert quorate.run(*submit).returncode == 1
    first, second = (task["id"] for task in quorate.told("dlq"))

    table = quorate.run("dlq", "--limit", "1")
    assert table.stdout.split("\n")[0].split() == [
        *("id", "type", "queue", "failures", "finished", "at", "error")
    ]
    assert table.stderr == "quorate: 1 of 2 shown; use --all or --limit\n"

    assert quorate.run("dlq", "delete", first).stdout == f"{first}  removed\n"
    assert quorate.told("queues", "pause", "default")
    (operation,) = quorate.told("dlq", "retry", "--all", "--type", "fail")
    assert (operation["done"], operation["finished"]) == (1, True)
    assert quorate.told("task", second)[0]["status"] == "pending"
    assert quorate.run("cancel", second).stdout == f"{second}  cancelled\n"
    assert quorate.told("retry", second)[0]["status"] == "pending"
    assert quorate.told("queues", "resume", "default")


def test_one_that_is_refused_does_not_keep_the_others(quorate: Quorate, queue: str) -> None:
    (task,) = quorate.told("submit", "a", "1", "--queue", queue)

    done = quorate.run("cancel", "nobody", task["id"])

    assert done.returncode == 1
    assert done.stdout == f"{task['id']}  cancelled\n"
    assert "'nobody' is not a valid id" in done.stderr


def test_a_timeline_is_a_line_a_transition(quorate: Quorate) -> None:
    (task,) = quorate.told("submit", "echo", "1", "--wait")

    shown = quorate.run("task", task["id"], "--events").stdout.splitlines()

    assert shown[0].split() == [
        *("date", "kind", "status", "by", "worker", "id", "lease", "token", "attempt", "error")
    ]
    first = quorate.told("task", task["id"], "--events")[0]
    assert shown[1].split()[0] == first["date"]
    assert [line.split()[1] for line in shown[1:]] == ["submitted", "leased", "completed"]
    assert (
        quorate.told("tasks", "--worker", task["worker_id"], "--limit", "1")[0]["id"] == task["id"]
    )


def test_a_drained_worker_is_no_active_one(
    command_line: CommandLine, quorate_cluster: MemoryCluster
) -> None:
    quorate = Quorate(command_line, quorate_cluster.url)
    quorate_cluster.serve(idle)
    (worker,) = quorate.told("workers", "--active")

    assert quorate.told("workers", "drain", worker["id"])[0]["current_tasks"] == []
    assert quorate.told("workers", "--active") == []


@pytest.mark.parametrize(
    "arguments",
    [
        ("submit", "a", "1", "--batch", "-"),
        ("submit", "a", "--batch", "-", "--idempotency-key", "k"),
        ("submit", "--batch", "-", "--queue", "q"),
        ("dlq", "retry"),
        ("dlq", "retry", "x", "--all"),
        ("dlq", "retry", "x", "--queue", "q"),
        ("queues", "purge"),
        ("cancel",),
    ],
)
def test_misuse_is_2(command_line: CommandLine, arguments: tuple[str, ...]) -> None:
    assert command_line.run(*arguments).returncode == 2


def test_batches_are_as_large_as_one_call_may_be() -> None:
    small = b'{"type": "a", "data": 1}\n'
    large = b'{"type": "a", "data": "' + b"x" * (BATCH_BYTES_MAX // 2) + b'"}\n'

    counts = [len(batch.tasks) for batch in batches(whole_tasks([*[small] * 2_001, *[large] * 3]))]

    assert counts == [1_000, 1_000, 2, 1, 1]


def test_every_task_of_a_file_can_be_repeated() -> None:
    (batch,) = batches(whole_tasks([b'{"type": "a"}\n', b"\n", b'{"type": "b"}']))

    assert len({task["id"] for task in batch.tasks}) == 2
    assert batch.places == ["line 1", "line 3"]
