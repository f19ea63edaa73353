"""Callers' timeouts, retries and time limits, while the cluster is down or frozen."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from celery import exceptions, group
from kombu.exceptions import OperationalError

from tests.celery.conftest import WAIT
from tests.waiting import until

pytestmark = pytest.mark.long


def test_callers_do_not_wait_for_a_cluster_that_is_down(cluster, make_site):
    site = make_site(cluster.urls)
    job = site.job("add", 1, 1, retry=False)
    result = job.delay()
    cluster.run(cluster.kill_all())

    for call in (job.delay, group(job, job).delay, result.ready, result.forget, result.revoke):
        with pytest.raises(OperationalError, match="no node accepts connections"):
            call()


def test_a_connection_with_unsent_events_closes_while_the_cluster_is_down(cluster, make_site):
    app = make_site(cluster.urls).app
    with app.connection() as connection, app.events.Dispatcher(connection) as events:
        events.send("worker-online")
        cluster.run(cluster.kill_all())
        events.send("worker-offline")

    assert not connection.connected


def test_timeouts_end_the_wait_for_frozen_nodes(cluster, make_site):
    site = make_site(cluster.urls, task_publish_retry=False)
    job = site.job("add", 1, 1)
    chained = (job | job).delay()
    options = {"socket_timeout": 0.3, "max_retries": 0}
    hasty = make_site(
        cluster.urls,
        broker_transport_options=options,
        redis_socket_timeout=0.3,
        task_publish_retry=False,
    )
    for name in ("node1", "node2", "node3"):
        cluster.freeze(name)

    for call in (
        lambda: job.apply_async(timeout=0.3),
        lambda: job.apply_async(confirm_timeout=0.3),
        lambda: job.apply_async(timeout=0.3, queue="undeclared"),
        hasty.job("add", 1, 1).delay,
        hasty.app.AsyncResult("any").ready,
    ):
        with pytest.raises(OperationalError, match=r"timed out after 0\.3 s"):
            call()
    with pytest.raises(exceptions.TimeoutError):
        chained.get(timeout=0.3)
    cluster.run(cluster.kill_all())


@pytest.mark.parametrize("fault", ["killed", "frozen"])
def test_a_busy_producer_stores_each_task_once_while_the_leader_goes(cluster, make_site, fault):
    site = make_site(cluster.urls, task_publish_retry=False)
    leader, job = site.client.cluster()["leader"], site.job("add", 1, 1)
    ids = [job.delay().id for _ in range(30)]

    cluster.run(cluster.kill(leader)) if fault == "killed" else cluster.freeze(leader)
    ids += [job.delay().id for _ in range(30)]

    assert sorted(task["id"] for task in site.tasks()) == sorted(ids)
    assert site.app.AsyncResult(ids[0]).state == "PENDING"
    cluster.run(cluster.kill_all())


@pytest.mark.parametrize("count", [1, 3], ids=["task", "group"])
def test_the_retry_policy_outlasts_an_outage_and_doubles_nothing(cluster, make_site, count):
    failures = []
    policy = {"max_retries": None, "errback": lambda *failure: failures.append(failure)}
    site = make_site(cluster.urls)
    jobs = [site.job("add", 1, 1) for _ in range(count)]
    site.job("add", 1, 1).delay()
    cluster.run(cluster.kill_all())

    with ThreadPoolExecutor() as threads:
        work = jobs[0] if count == 1 else group(jobs)
        sending = threads.submit(work.apply_async, retry_policy=policy)
        try:
            until(lambda: len(failures) > 4 or sending.done())
        finally:
            cluster.run(cluster.start())
        sending.result()

    assert len(site.tasks()) == 1 + count


@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_time_limits_spare_a_task_that_has_returned_but_no_other(cluster, make_site, pool):
    no_retries = {"retry_policy": {"max_retries": 0}}
    site = make_site(cluster.urls, result_backend_transport_options=no_retries)
    site.worker(pool, "--logfile=worker.log")
    first = site.job("hold", "first", soft_time_limit=7, time_limit=8)
    result = (first | site.job("add", "!")).delay()
    until(lambda: site.runs("first"))
    site.holding("endless", time_limit=9)
    cluster.run(cluster.kill_all())
    site.release("first")
    until(lambda: "time limit (9s) exceeded" in (site.directory / "worker.log").read_text())
    cluster.run(cluster.start())

    assert (result.get(WAIT), result.parent.get(WAIT), site.runs("first")) == ("first!", "first", 1)
