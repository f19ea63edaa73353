"""A submission with an id or a key can be repeated after a deployment has changed its options."""

import pytest

from quorate import BlockingClient, RequestRefused, Submission, configure, task
from quorate.protocol.wire.ids import new_id


@task("charge", retention=600, meta={"team": "billing"})
def before(customer: int) -> None: ...


@task("charge", timeout=30, priority="high", meta={"team": "finance"})
def after(customer: int) -> None: ...


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield client


@pytest.fixture(params=["id", "idempotency_key"])
def name(request):
    return {request.param: new_id()}


def test_a_second_run_adds_only_the_missing_tasks(client, name):
    first = client.submit(before.using(**name), 1)

    known, added = client.submit_many([after.using(**name).submission(1), after.submission(2)])

    assert (known.id, known.is_duplicate, added.is_duplicate) == (first.id, True, False)
    assert (known.task()["timeout"], known.task()["meta"]) == (None, {"team": "billing"})


def test_what_a_middleware_adds_may_change_too(client, name):
    def submit(release, month):
        def add_release(submission):
            submission.options["meta"]["release"] = release
            submission.options["delay"] = int(release)

        configure(before_submit=[add_release])
        try:
            return client.submit(before.using(**name, meta={"month": month}), 1)
        finally:
            configure(before_submit=[])

    submit("1", "May")

    assert submit("2", "May").is_duplicate
    with pytest.raises(RequestRefused, match="`meta` differs"):
        submit("2", "June")


def test_what_the_caller_chooses_must_be_equal(client, name):
    client.submit(after.using(**name), 1)
    changed = after.using(**name).submission(1)
    changed.options["timeout"] = 60

    for field, submission in [
        ("timeout", after.using(timeout=60).using(**name).submission(1)),
        ("timeout", changed),
        ("queue", after.using(**name, queue="other").submission(1)),
        ("data", before.using(**name).submission(2)),
    ]:
        with pytest.raises(RequestRefused, match=f"`{field}` differs"):
            client.submit_many([submission])


def test_a_key_is_compared_in_the_same_way_after_its_task_has_gone(client):
    first = client.submit(before.using(idempotency_key="k", ttl=60), 1)
    client.call("delete_task", {"id": first.id})

    for ttl, customer, why in [
        (60, 1, "deleted"),
        (61, 1, "another body"),
        (60, 2, "another body"),
    ]:
        with pytest.raises(RequestRefused, match=why):
            client.submit(after.using(idempotency_key="k", ttl=ttl), customer)


def test_a_stored_submission_keeps_its_mark(name):
    text = after.using(**name, priority=1).submission(1).to_json()

    assert Submission.from_json(text).body()["implicit"] == ["timeout", "meta.team"]
