"""A list that is cut says so, and has a way to get all. Statuses may have the dashboard's words."""

import json

import pytest

from quorate import BlockingClient, Submission

pytestmark = pytest.mark.slow


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield client


@pytest.fixture
def run(quorate_cluster, command_line):
    """Returns the objects that a command prints with `--json`, and its standard error."""

    def run(*arguments):
        done = command_line.run(*arguments, "--json", QUORATE_URL=quorate_cluster.url)
        assert done.returncode == 0, done.stderr
        return [json.loads(line) for line in done.stdout.splitlines()], done.stderr

    return run


def lease(client, count):
    """Start tasks, each with a type and a tenant of its own. Yields their ids and tokens."""
    for start in range(0, count, 100):
        numbers = range(start, min(count, start + 100))
        client.submit_many(Submission(f"t{n}", tenant=f"t{n}", max_attempts=1) for n in numbers)
        worker = client.register(slots=100, replay=3)["worker_id"]
        yield from ((each["id"], each["lease_token"]) for each in client.lease(worker, slots=100))
        client.drain(worker)


def fail(client, count):
    for number, each in enumerate(lease(client, count)):
        client.fail(*each, "broken " + "".join("abcdefghij"[int(digit)] for digit in str(number)))


def block(client, count):
    for task_id, token in lease(client, count):
        client.call("suspend", {"id": task_id, "lease_token": token, "until": [["signal:go#1"]]})


def pause(client, count):
    for number in range(count):
        client.pause_queue(f"q{number}")


@pytest.mark.parametrize(
    ("command", "fill"),
    [
        *((each, fail) for each in ("tasks", "dlq", "errors", "types", "tenants")),
        ("workflows", block),
        ("audit", pause),
    ],
)
def test_a_list_says_that_it_is_cut_only_if_it_is(client, run, command, fill):
    fill(client, 3)

    (some, note), exact, whole = (run(command, e) for e in ("--limit=2", "--limit=3", "--all"))

    assert (len(some), "; use --all" in note) == (2, True)
    assert [(len(rows), said) for rows, said in (exact, whole)] == [(3, "")] * 2


def test_a_table_of_tasks_says_that_there_are_more(client, command_line, quorate_cluster):
    client.submit_many(Submission("t") for _ in range(51))

    done = command_line.run("tasks", "--url", quorate_cluster.url)

    assert len(done.stdout.splitlines()) == 1 + 50
    assert done.stderr == "quorate: 50 shown, and there are more; use --all or --limit\n"


def test_tasks_that_do_not_match_are_not_taken_for_more(client, run):
    client.submit_many(Submission("t", text) for text in ("hay", "needle"))

    assert run("tasks", "--text=needle", "--limit=1")[1] == ""


@pytest.mark.long
def test_lists_go_beyond_the_largest_page_and_groups_name_the_way_to_the_rest(client, run):
    fail(client, 1_002)

    for command in ("tasks", "dlq"):
        assert len({each["id"] for each in run(command, "--all")[0]}) == 1_002
        assert len(run(command, "--limit=1001")[0]) == 1_001
    groups, note = run("errors", "--all")
    assert len(groups) == 1_000
    assert "with 2 tasks" in note
    assert "add a filter" in note


def test_the_events_of_a_task_say_how_many_are_no_longer_kept(client, run):
    handle = client.submit("t")
    while not (dropped := client.call("task_events", {"id": handle.id})["dropped"]):
        handle.cancel()
        handle.retry()

    assert f"no longer kept: {dropped}" in run("task", handle.id, "--events")[1]


def test_one_type_is_shown_with_all_its_versions_and_queues(client, run):
    for name in "abcdefghijk":
        client.submit("t", queue=name)
        worker = client.call("register", {"queues": [name], "code_version": name})["worker_id"]
        (leased,) = client.lease(worker)
        client.complete(leased["id"], leased["lease_token"], None)

    (shown,), _ = run("types", "t")

    assert (len(shown["versions"]), len(shown["queues"])) == (11, 11)


def test_the_statistics_count_the_queues_that_they_leave_out(client):
    client.submit_many(Submission("t", queue=name) for name in "abc")

    assert [client.statistics(limit=each)["other_queues"] for each in (1, 3)] == [2, 0]


@pytest.mark.long
@pytest.mark.parametrize(("word", "status"), [("running", "processing"), ("waiting", "pending")])
def test_a_status_may_have_the_word_of_the_dashboard(client, run, word, status):
    next(lease(client, 1))
    client.submit("t", queue="unserved")

    assert [each["status"] for each in client.tasks(status=word)] == [status]
    assert [each["status"] for each in run("tasks", "--status", word.title())[0]] == [status]
    assert [each["key"] for each in run("keys", f"tasks:{word}")[0]] == [f"tasks:{status}"]
    assert run("cancel", "--status", word, "--yes")[0][0]["done"] == 1
