"""Each pool, Celery's other programs, and access control."""

import json
import subprocess
import urllib.request
from contextlib import suppress

import pytest
import trustme
from celery import exceptions, group
from kombu.exceptions import OperationalError

from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from tests.celery.conftest import POOLS, WAIT
from tests.waiting import until

pytestmark = pytest.mark.long


@pytest.mark.parametrize("pool", POOLS)
def test_a_warm_shutdown_ends_the_running_task_and_returns_the_others(make_site, pool):
    site = make_site(task_acks_late=True)
    worker = site.worker(pool, "-c", "1")
    assert site.app.control.ping([worker.name], timeout=WAIT) == [{worker.name: {"ok": "pong"}}]
    running = site.holding("last")
    group([site.job("add", n, n) for n in range(6)]).delay()

    worker.terminate()
    site.release("last")

    assert worker.wait(15) == 0
    assert site.client.task(running.id)["status"] == "completed"
    assert {each["status"] for each in site.tasks()} <= {"completed", "pending"}


@pytest.mark.parametrize(
    ("pool", "is_late"), [("prefork", False), ("prefork", True), ("gevent", True)]
)
def test_terminated_and_timed_out_tasks_end_and_a_drain_stops_the_worker(make_site, pool, is_late):
    site = make_site(task_acks_late=is_late)
    worker = site.worker(pool)
    terminated, slow = site.holding("terminated"), site.job("hold", "slow", time_limit=1).delay()
    until(lambda: site.app.control.ping([worker.name]))

    terminated.revoke(terminate=True)

    assert site.ended(terminated)["status"] == "cancelled"
    assert "TimeLimitExceeded" in site.ended(slow)["error"]
    site.client.drain(next(w["id"] for w in site.client.workers() if w["name"] == worker.name))
    assert worker.wait(WAIT) == 0


def test_a_failure_after_a_cancellation_stays_a_failure(make_site):
    site = make_site()
    site.worker()
    result = site.holding("soft", soft_time_limit=5)
    site.client.cancel(result.id)

    until(lambda: site.tasks(origin=result.id, status="completed"))
    with pytest.raises(exceptions.SoftTimeLimitExceeded):
        result.get(WAIT)


@pytest.mark.parametrize(("query", "order"), [("", [9, 5, 0]), ("?priority=redis", [0, 5, 9])])
def test_priorities_order_the_tasks(make_site, query, order):
    site = make_site(query=query)
    results = {n: site.job("note", "runs", priority=n).delay() for n in (5, 0, 9)}
    site.worker("solo")

    assert sorted(results, key=lambda n: results[n].get(WAIT)) == order


def test_processes_that_are_forked_later_work(make_site):
    site = make_site(beat_schedule={"b": {"task": "jobs.note", "args": ["beat"], "schedule": 1}})
    site.worker("prefork", "--beat", "--max-tasks-per-child=2", "--autoscale=3,1")

    assert group([site.job("add", n, 0) for n in range(8)]).delay().get(WAIT) == list(range(8))
    assert until(lambda: site.runs("beat"))


THEN = """
from gevent import monkey; monkey.patch_all()
import queue, jobs
ended = queue.Queue()
jobs.add.delay(1, 2).then(ended.put)
print(ended.get().result, jobs.add.delay(2, 2).get())
"""


def test_a_gevent_program_gets_callbacks_with_the_settings_for_frozen_programs(make_site):
    site = make_site(broker_transport="quorate.celery.transport:Transport")
    site.settings["result_backend"] = f"quorate.celery.backend:Backend+{site.url}"
    site.worker("solo")

    program = site.python("-c", THEN, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    assert program.communicate(timeout=WAIT)[0] == b"3 4\n"


def test_another_result_backend_can_stay(make_site, tmp_path):
    site = make_site(result_backend=f"file://{tmp_path}")
    site.worker()
    canvas = group([site.job("add", 1, n) for n in (1, 2)]) | site.job("total")

    assert canvas.delay().get(WAIT) == 5


def test_a_django_project_runs(make_site):
    site = make_site()
    site.start("worker", "-c", "1", app="django_project")

    assert site.job("query").delay().get(WAIT) == 42
    assert until(lambda: site.tasks(type="django_project.committed", status="completed"))


def shown(port, path):
    """Flower's answer, which is empty until it has started."""
    with suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{port}{path}") as got:
        return json.load(got)
    return {}


def test_flower_shows_the_tasks_that_beat_submits(cluster, make_site, free_port, monkeypatch):
    monkeypatch.setenv("FLOWER_UNAUTHENTICATED_API", "true")
    schedule = {"often": {"task": "jobs.add", "args": (20, 22), "schedule": 0.5}}
    site = make_site(cluster.urls, beat_schedule=schedule)
    site.start("beat")
    site.start("flower", "--address=127.0.0.1", f"--port={free_port}")
    name = site.worker().name

    assert {
        t["result"] for t in until(lambda: shown(free_port, "/api/tasks?state=SUCCESS")).values()
    } == {"42"}
    conf = until(lambda: shown(free_port, "/api/workers?refresh=1").get(name, {}).get("conf"))
    assert conf["result_backend"] == site.url
    site.client.pause_queue(f"{site.prefix}.eu")
    group([site.job("add", 1, 1, queue="eu")] * 5).delay()
    lengths = {
        each["name"]: each for each in shown(free_port, "/api/queues/length")["active_queues"]
    }
    assert (lengths["eu"]["messages"], lengths["eu"]["consumers"]) == (5, 1)
    with urllib.request.urlopen(f"http://127.0.0.1:{free_port}/broker") as page:
        assert '<tr id="eu">' in page.read().decode()


def test_the_documented_roles_suffice_over_https(make_site, command_line, tmp_path, free_port):
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    pem = authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem
    pem.write_to_path(tmp_path / "node.pem")
    roles = {new_token(): ["submit", "store"], new_token(): ["work", "submit", "store", "topics"]}
    roles[new_token()] = ["topics", "submit", "store"]
    entries = [
        token_of(each[0], digest_of(token), each, ["shop.*"]) for token, each in roles.items()
    ]
    (tmp_path / "tokens.toml").write_text("\n\n".join(map(format_token, entries)))
    host = f"127.0.0.1:{free_port}"
    producer, working, watching, stranger = (
        make_site([host], url=f"quorates://:{token}@{host}/shop?ca_file={tmp_path}/ca.pem")
        for token in (*roles, new_token())
    )
    with command_line.running(
        *("node", "--id", "a", "--cluster", f"a=127.0.0.1:{free_port + 1}", "--http", host),
        *("--data", "data", "--tokens-file", "tokens.toml"),
        *("--http-tls-cert", "node.pem", "--http-tls-key", "node.pem"),
    ):
        watching.start("flower", "--address=127.0.0.1", f"--port={free_port + 2}")
        name = working.worker().name
        inspect = watching.app.control.inspect([name], timeout=WAIT)
        canvas = group([producer.job("add", 1, n) for n in (1, 2)]) | producer.job("total")

        assert canvas.delay().get(WAIT) == 5
        assert list(roles)[1] not in str([inspect.stats(), inspect.conf(), inspect.report()])
        with pytest.raises(OperationalError, match="role topics"):
            producer.app.control.shutdown()
        spared = producer.job("add", 1, 1, countdown=2).delay()
        with pytest.raises(OperationalError, match="role topics"):
            spared.revoke()
        assert spared.get(WAIT) == 2
        with pytest.raises(OperationalError, match="token"):
            stranger.job("add", 1, 1).delay()
        until(lambda: shown(free_port + 2, "/workers?json=1").get("data"))  # From its events.
