"""What consumers see where Redis is no control, because it lacks the feature or the limit."""

import pytest
from celery import exceptions
from kombu import Connection, Exchange, Queue

from quorate.celery import bindings
from tests.celery.conftest import WAIT
from tests.waiting import until

pytestmark = pytest.mark.long

TAP = Queue("tap", Exchange("news", "topic"), "#", auto_delete=True)


def bindings_of(site):
    return list(site.client.bucket(f"{site.prefix}.celery.bindings").entries())


def test_a_cancelled_task_joins_no_batch(make_site):
    site = make_site()
    cancelled = site.job("batch_of_3").delay()
    site.client.cancel(cancelled.id)
    others = [site.job("batch_of_3").delay() for _ in range(3)]

    site.worker("solo", "--without-mingle", "-I", "strategies")

    with pytest.raises(exceptions.TaskRevokedError):
        cancelled.get(WAIT)
    assert [each.get(WAIT) for each in others] == [3, 3, 3]


def test_a_shutdown_returns_the_tasks_of_an_incomplete_batch(make_site):
    site = make_site()
    worker = site.worker("threads", "--without-mingle", "-I", "strategies")
    waiting = site.job("batch_of_3").delay()
    site.job("add", 1, 1).delay().get(WAIT)

    worker.terminate()

    assert worker.wait(WAIT) == 0
    assert site.client.task(waiting.id)["status"] == "pending"


class Trap:
    def __reduce__(self):
        return open, ("unpickled", "w")


@pytest.mark.parametrize("protocol", [1, 2])
def test_a_body_that_the_worker_does_not_accept_is_never_decoded(make_site, tmp_path, protocol):
    site = make_site(task_protocol=protocol)
    site.job("batch_of_3", Trap(), serializer="pickle").delay()

    site.worker("solo", "--without-mingle", "-I", "strategies")

    assert until(lambda: site.tasks(status="failed"))
    assert not (tmp_path / "unpickled").exists()


def test_a_declaration_counts_the_consumers_which_keep_a_queue_in_use(make_site):
    site = make_site()
    for _ in range(2):
        site.enter_context(Connection(site.url)).Consumer([TAP]).consume()
    queue = TAP(site.enter_context(Connection(site.url)))

    until(lambda: queue.queue_declare().consumer_count == 2)
    queue.delete(if_unused=True)

    assert len(bindings_of(site)) == 2


def test_a_temporary_binding_is_renewed_until_its_consumer_leaves(make_site, monkeypatch):
    monkeypatch.setattr(bindings, "RENEW_SECONDS", 0.05)
    site = make_site()

    with Connection(site.url) as connection, connection.Consumer([TAP]):
        (first,) = bindings_of(site)
        assert until(lambda: bindings_of(site)[0].expires_at > first.expires_at)

    assert bindings_of(site) == []


def test_too_many_queues_are_refused_with_the_limit(make_site):
    site = make_site()
    queues = [Queue(f"q{n}", no_declare=True) for n in range(1_001)]

    with Connection(site.url) as connection, pytest.raises(ValueError, match="1,000 queues"):
        connection.Consumer(queues).consume()


def test_a_revocation_of_protocol_1_holds_for_a_later_worker(make_site):
    site = make_site(task_protocol=1)
    revoked = site.job("note", "revoked").delay()
    revoked.revoke()
    site.worker("solo", "--without-mingle")
    until(revoked.ready)

    assert (revoked.state, site.runs("revoked")) == ("REVOKED", 0)
