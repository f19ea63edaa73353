"""A wait for a busy pool uses no attempt, but one for a pool that no run gets through does."""

import httpx
import psycopg_pool
import pytest
from sqlalchemy import QueuePool, create_engine

from quorate import task

WAIT = 30


def in_sqlalchemy():
    pool = {"pool_size": 1, "max_overflow": 0, "pool_timeout": 0}
    engine = create_engine("sqlite://", poolclass=QueuePool, **pool)
    try:
        with engine.connect():
            engine.connect()
    finally:
        engine.dispose()


def in_psycopg():
    raise psycopg_pool.PoolTimeout


def behind_another_error():
    raise ConnectionError from httpx.PoolTimeout("")


def in_a_query():
    raise TimeoutError


@pytest.mark.parametrize(
    ("wait", "others", "max_attempts", "runs"),
    [
        (in_sqlalchemy, 1, 2, 3),
        (in_psycopg, 1, 2, 3),
        (behind_another_error, 1, 2, 3),
        (in_a_query, 1, 2, 2),
        (in_sqlalchemy, 0, 2, 2),
        (in_sqlalchemy, 1, 1, 1),
        pytest.param(in_sqlalchemy, 99, 2, 22, marks=pytest.mark.slow),
    ],
)
def test_a_timeout_of_a_pool_is_free_if_another_run_has_completed_meanwhile(
    quorate_cluster, caplog, wait, others, max_attempts, runs
):
    beside = []

    @task("query", max_attempts=max_attempts, backoff={"initial": 0.001, "max": 0.001})
    def query(waits: bool) -> None:
        if waits and len(beside) < others:
            beside.append(query.submit(False).result(timeout=WAIT))
        if waits:
            wait()

    quorate_cluster.serve(query)

    dead = query.submit(True).ended(timeout=WAIT)

    assert (dead["status"], dead["attempts"], dead["deliveries"]) == ("failed", max_attempts, runs)
    assert caplog.text.count("fewer --slots") == (runs > max_attempts)
