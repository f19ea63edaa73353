"""Celery while nodes and workers are killed."""

import os
import signal
import time
from operator import itemgetter

import pytest
from celery import chord, exceptions

from tests.celery.conftest import POOLS, WAIT, kill, needs_celery_5_7
from tests.waiting import until

pytestmark = pytest.mark.long

LEASE_SECONDS = 3


@pytest.fixture
def lease_seconds():
    return LEASE_SECONDS


def replace_leader(cluster):
    leader = cluster.run(cluster.wait_ready())
    cluster.run(cluster.kill(leader))
    cluster.run(cluster.start_node(leader))


@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_a_chord_of_1000_survives_killed_leaders_and_workers(cluster, make_site, pool):
    site = make_site(cluster.urls, task_acks_late=True)

    def members():
        for number in range(1_000):
            if number == 500:
                replace_leader(cluster)
            yield site.job("add", number, 1)

    body = chord(members(), site.job("total"), app=site.app).delay()

    def wait_for_more():
        start = site.client.health()["completed_tasks"]
        until(lambda: site.client.health()["completed_tasks"] > start + 50)

    for _ in range(2):
        worker = site.worker(pool)
        wait_for_more()
        replace_leader(cluster)
        wait_for_more()
        kill(worker)
    site.worker(pool)

    assert body.get(2 * WAIT, follow_parents=False) == sum(range(1, 1_001))
    tasks = site.tasks(type="jobs.add")
    assert len(tasks) == 1_000
    assert any(each["deliveries"] > 1 for each in tasks)


@pytest.mark.parametrize("pool", ["prefork", "solo"])
def test_a_kill_during_a_warm_shutdown_counts_against_no_task(cluster, make_site, pool):
    site = make_site(cluster.urls, task_acks_late=True)
    worker = site.worker(pool)
    task_id = site.holding("long").id
    worker_id = site.client.task(task_id)["worker_id"]

    worker.terminate()
    until(lambda: site.client.worker(worker_id)["status"] == "draining")
    kill(worker)

    until(lambda: site.client.task(task_id)["status"] == "pending")
    assert site.client.task(task_id)["error"] is None


@pytest.mark.parametrize("is_late", [False, True], ids=["early", "late"])
def test_the_body_runs_although_the_last_member_dies(cluster, make_site, is_late):
    site = make_site(cluster.urls, task_acks_late=is_late)
    body = chord([site.job("add", 1, n) for n in (1, 2)], site.job("deadly_total")).delay()
    assert site.worker().wait(WAIT) == -signal.SIGKILL
    site.worker()

    assert body.get(WAIT) == 5


def test_a_task_that_was_acknowledged_early_does_not_run_again(cluster, make_site):
    site = make_site(cluster.urls)
    worker, result = site.worker(), site.holding("once")
    until(lambda: site.client.task(result.id)["progress"])
    kill(worker)
    site.worker()

    with pytest.raises(exceptions.WorkerLostError):
        result.get(WAIT)
    assert (site.ended(result)["status"], site.runs("once")) == ("failed", 1)

    site.release("once")
    site.client.retry(result.id)
    assert site.ended(result)["status"] == "completed"


@needs_celery_5_7
@pytest.mark.parametrize("is_late", [False, True], ids=["early", "late"])
def test_a_lost_process_leaves_a_dead_letter_only_if_its_task_has_failed(make_site, is_late):
    site = make_site(task_acks_late=is_late, worker_lost_wait=0.1)
    site.worker()
    retried, hopeless = site.job("die", 1).delay(), site.job("die", 2).delay()
    done = site.job("die_after_success").delay()

    assert (retried.get(WAIT), done.get(WAIT)) == ("survived", 7)
    assert [site.ended(each)["status"] for each in (retried, hopeless, done)] == ["completed"] * 3
    assert site.ended(done)["result"] == "7"
    (dead,) = until(lambda: site.tasks(status="failed"))
    assert (dead["origin"], dead["exceptions"][0]["type"]) == (hopeless.id, "WorkerLostError")


@needs_celery_5_7
def test_a_task_of_a_lost_worker_is_retried_if_it_asks_for_that(cluster, make_site):
    site = make_site(cluster.urls, task_retry_on_worker_lost=True)
    site.settings["task_annotations"] = {"*": {"default_retry_delay": 0}}
    worker, result = site.worker(), site.holding("twice")
    until(lambda: site.client.task(result.id)["progress"])
    kill(worker)
    site.release("twice")
    site.worker()

    assert result.get(WAIT) == "twice"
    assert (site.ended(result)["status"], site.runs("twice")) == ("completed", 2)


def test_a_task_that_holds_the_gil_for_three_leases_runs_once_in_each_pool(cluster, make_site):
    tasks = {}
    for pool in POOLS:
        site = make_site(cluster.urls, task_acks_late=True)
        site.worker(pool, "-c", "1", "--without-mingle")
        # A new leader declares no worker lost in its first 15 s.
        tasks[pool] = site.job("hold_the_gil", 15 + 3 * LEASE_SECONDS).delay()

    ended = {pool: itemgetter("status", "deliveries")(site.ended(tasks[pool])) for pool in POOLS}

    assert (ended, site.runs("gil")) == (dict.fromkeys(POOLS, ("completed", 1)), len(POOLS))


def test_a_worker_goes_on_after_its_session_has_ended(cluster, make_site):
    site = make_site(cluster.urls, task_acks_late=True)
    worker = site.worker("prefork", "-c", "1")
    site.holding("first")
    reserved = site.job("note", "reserved").delay()
    until(lambda: (site.app.control.inspect().reserved() or {}).get(worker.name))
    os.killpg(worker.pid, signal.SIGSTOP)
    until(lambda: site.client.task(reserved.id)["status"] == "pending")
    os.killpg(worker.pid, signal.SIGCONT)
    until(lambda: len(site.client.workers()) == 2)
    site.release("first")

    assert (site.ended(reserved)["status"], site.runs("reserved")) == ("completed", 1)


def test_a_chain_waits_for_the_end_of_a_long_outage(cluster, make_site, tmp_path):
    site = make_site(cluster.urls)
    site.worker("prefork", "--logfile=worker.log")
    result = (site.job("hold", "first") | site.job("add", "!")).delay()
    until(lambda: site.runs("first"))
    cluster.run(cluster.kill_all())
    site.release("first")
    until(lambda: "waits for the cluster" in (tmp_path / "worker.log").read_text())
    cluster.run(cluster.start())

    assert (result.get(WAIT), site.runs("first")) == ("first!", 1)


def test_countdowns_and_revocations_survive_the_restart_of_everything(cluster, make_site):
    site = make_site(cluster.urls)
    worker, due = site.worker(), time.time() + 15
    kept, revoked = (site.job("note", name, countdown=15).delay() for name in ("kept", "revoked"))
    kill(worker)
    waiting = site.job("note", "revoked").delay()
    site.app.control.revoke([revoked.id, waiting.id])
    cluster.run(cluster.kill_all())
    cluster.run(cluster.start())
    site.worker()

    assert kept.get(WAIT) >= due
    for each in (revoked, waiting):
        with pytest.raises(exceptions.TaskRevokedError):
            each.get(WAIT)
    assert (site.runs("kept"), site.runs("revoked")) == (1, 0)
