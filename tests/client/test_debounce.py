"""Debounce as users see it: through the client and HTTP, and together with other features."""

import uuid
from datetime import UTC, datetime, timedelta

import httpx
import pytest

from quorate import (
    BlockingClient,
    Context,
    InvalidRequest,
    Submission,
    TaskUnknown,
    batch_task,
    task,
)
from quorate.client.outbox.rows import new_row
from quorate.protocol.wire.debounce import ordering_key
from quorate.protocol.wire.ids import Sequence


@task("reindex")
def reindex(text: str) -> str:
    return text[:9]


@task("publish")
async def publish(context: Context, text: str) -> str:
    await context.sleep("review", 100)
    return text


debounced = reindex.using(debounce=30, unique_key="home")


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield client


@pytest.mark.slow
def test_a_burst_runs_once_after_its_last_submission(quorate_cluster):
    quorate_cluster.serve(reindex)
    handles = []
    for number in range(10):
        handles.append(debounced.submit(f"edit {number}"))
        quorate_cluster.advance(10)
    waiting = handles[0].task()
    quorate_cluster.advance(21)

    assert (waiting["status"], waiting["debounce"]) == ("scheduled", 30)
    assert {(each.id, each.result()) for each in handles} == {(waiting["id"], "edit 9")}
    assert [each.is_duplicate for each in handles] == [False] + [True] * 9


def test_a_key_counts_within_one_type_queue_and_tenant(client):
    others = [debounced.using(queue="q"), debounced.using(tenant="a"), debounced.using(tenant="b")]
    handlers = [debounced, *others, publish.using(debounce=30, unique_key="home")]

    ids = [each.id for each in client.submit_many(h.submission("x") for h in handlers * 2)]

    assert (len(set(ids)), ids[5:]) == (5, ids[:5])


@pytest.mark.slow
def test_a_blocked_workflow_keeps_its_data_and_the_next_task_waits_for_it(quorate_cluster):
    quorate_cluster.serve(publish)
    handles = []
    for text in "ab":
        handles.append(publish.using(debounce=5, unique_key="home").submit(text))
        quorate_cluster.advance(6)

    assert [each.status() for each in handles] == ["blocked", "pending"]
    quorate_cluster.advance(300)
    assert [each.result() for each in handles] == ["a", "b"]


@pytest.mark.slow
def test_a_batch_gets_the_last_data_of_each_key(quorate_cluster):
    @batch_task("embed", size=2)
    def embed(texts: list[str]) -> list[str]:
        return texts

    quorate_cluster.serve(embed)
    texts = ("a1", "b1", "a2", "b2")
    handles = [embed.using(debounce=5, unique_key=text[0]).submit(text) for text in texts]
    quorate_cluster.advance(10)

    assert [each.result() for each in handles] == ["a2", "b2"] * 2


@pytest.mark.slow
def test_large_and_small_data_replace_each_other(client):
    for text in ("a", "b" * (2 << 20), "c" * (2 << 20), "d" * 600, "e"):
        assert client.data(debounced.submit(text).id) == text


@pytest.mark.parametrize("name", ["id", "idempotency_key"])
def test_a_call_with_a_name_can_be_repeated_after_newer_data(client, name):
    named = debounced.using(**{name: str(uuid.uuid4())})

    ids = {h.submit(text).id for h, text in zip([debounced, named] * 2, "abcb", strict=True)}

    assert [client.data(each) for each in ids] == ["c"]


@pytest.mark.slow
def test_http_goes_by_arrival_and_recognizes_a_repeated_id(quorate_cluster):
    def post(data, **more):
        body = {"type": "reindex", "data": data, "debounce": 30, "unique_key": "home", **more}
        response = httpx.post(f"{quorate_cluster.url}/tasks", json=body, trust_env=False)
        return response.status_code, response.json()["data"]

    named = {"id": str(uuid.uuid4())}

    answers = [post("a"), post("b", **named), post("c"), post("b", **named)]

    assert answers == [(201, "a"), (200, "b"), (200, "c"), (200, "c")]


def test_of_equal_times_the_later_call_wins(client):
    dated = debounced.using(debounce_at=datetime.now(UTC))

    assert [client.data(dated.submit(text).id) for text in "abc"] == list("abc")


def test_the_id_of_a_row_is_unknown_until_it_or_a_later_one_is_delivered(client):
    rows = [new_row(debounced.submission(text), client._original)[1] for text in "abcd"]

    first, *_ = client.submit_many(Submission.from_json(rows[n].submission) for n in (0, 2, 1))

    assert [client.task(row.id)["id"] for row in rows[:3]] == [first.id] * 3
    assert first.task()["data"] == "c"
    with pytest.raises(TaskUnknown):
        client.task(rows[3].id)


def deliver(client, text):
    """Submit as an outbox does, and return the row's id."""
    _, row = new_row(debounced.submission(text), client._original)
    client.submit_many([Submission.from_json(row.submission)])
    return row.id


def test_the_id_of_a_row_changes_only_the_task_that_it_has_joined(client):
    old = [deliver(client, text) for text in "ab"]
    client.call("delete_task", {"id": old[1]})
    newest = deliver(client, "c")

    for each in old:
        for name in ("delete_task", "cancel"):
            with pytest.raises(TaskUnknown):
                client.call(name, {"id": each})

    assert client.task(newest)["status"] == "scheduled"


@pytest.mark.slow
@pytest.mark.parametrize("follow", ["watch", "output"])
def test_a_handle_stays_with_the_task_that_it_has_followed(quorate_cluster, client, follow):
    quorate_cluster.serve(reindex)
    first, joined = (deliver(client, text) for text in "ab")
    quorate_cluster.advance(31)
    handle = client.handle(joined)

    list(getattr(handle, follow)())
    deliver(client, "c")

    assert handle.task()["id"] == first


def test_contradictory_options_are_refused_by_name(client):
    tomorrow = datetime.now(UTC) + timedelta(days=1)
    debounced.using(debounce_max=30).submit("a")  # The node now has a template for these fields.
    for options, message in (
        ({"debounce_max": 5}, r"debounce_max: must be at least debounce \(30\), not 5"),
        ({"delay": 1}, "delay: cannot be combined with debounce"),
        ({"run_at": tomorrow}, "run_at: cannot be combined with debounce"),
        ({"unique": "waiting"}, "unique: cannot be combined with debounce"),
        ({"key": "k"}, "key: cannot be combined with debounce"),
        ({"depends_on": [str(uuid.uuid4())]}, "depends_on: cannot be combined with debounce"),
        ({"debounce": 0}, "debounce: must be"),
        ({"debounce_version": -1}, "debounce_version: must be"),
        ({"debounce_at": tomorrow}, "s ahead of the cluster's clock, the limit is 10 s"),
    ):
        with pytest.raises(InvalidRequest, match=message):
            debounced.using(**options).submit("b")
    with pytest.raises(InvalidRequest, match="only be given together with debounce"):
        reindex.using(debounce_version=1).submit("b")
    with pytest.raises(InvalidRequest, match="debounce"):
        client.put_schedule("s", reindex.using(debounce=1).submission("b"), every=60)


@pytest.mark.slow
def test_a_child_cannot_be_debounced(quorate_cluster):
    @task("parent", max_attempts=1)
    async def parent(context: Context) -> None:
        await context.step("index", debounced, "a")

    quorate_cluster.serve(parent)

    assert "cannot have the option 'debounce'" in parent.submit().ended()["error"]


def test_a_type_cannot_be_debounced():
    with pytest.raises(TypeError, match=r"set it with `using\(debounce="):
        task(debounce=30)


def test_the_times_of_a_process_increase_unless_its_clock_is_set_far_back():
    clock = (60_000_000, 60_000_000, 59_000_000, 5)

    assert list(map(Sequence().next_moment, clock)) == [60_000_000, 60_000_001, 60_000_002, 5]


def test_the_key_stays_as_stored_tasks_and_rows_have_it():
    assert ordering_key("t", {"unique_key": "k"}, 1) == "debounce:e563ab66671b9e8b504f5282ff80c9ee"
