"""Each kind of step in each kind of task, with a real worker, PostgreSQL and django-multitenant.

An async task cannot run in a process: `test_backend.py` has the refusal.
"""

import itertools
import os
import subprocess
import sys
from pathlib import Path

import psycopg
import pytest

from benchmarks.postgres import postgres, programs
from quorate import BlockingClient
from tests.ports import next_port
from tests.waiting import until

pytestmark = pytest.mark.long

TASKS = ("plain", "on_loop", "in_process")
STEPS = ("plain", "async", "awaitable")  # The last is a plain function that returns a coroutine.
COMPANIES = ("alone", "beside", "timed")  # With a timeout, even a single step gets a thread.
TENANTS = {"acme": ("de", "Europe/Berlin"), "globex": ("ja", "Asia/Tokyo")}
CONNECTIONS = "SELECT pid FROM pg_stat_activity WHERE application_name = 'agency'"


@pytest.fixture(scope="module")
def server():
    """A connection to the agency's database."""
    if programs() is None:
        pytest.skip("PostgreSQL is not installed")
    with (
        postgres(next_port()) as url,
        psycopg.connect(url.replace("+psycopg", ""), autocommit=True) as connection,
    ):
        connection.execute(
            "CREATE TABLE agency_customer AS SELECT unnest(%s::text[]) AS name", [[*TENANTS]]
        )
        yield connection


@pytest.fixture(scope="module")
def client(server, small_cluster):
    """A client of the cluster whose queue `agency` the agency's worker serves."""
    variables = {
        "DJANGO_SETTINGS_MODULE": "agency.settings",
        "AGENCY_CLUSTER": small_cluster[0],
        "AGENCY_DATABASE_PORT": str(server.info.port),
    }
    manage = Path(__file__).parent / "manage.py"
    command = [sys.executable, manage, "quorate_worker", "--queues=agency", "--slots=2"]
    with (
        subprocess.Popen(command, env=os.environ | variables) as worker,
        BlockingClient(small_cluster) as client,
    ):
        yield client
        worker.terminate()


@pytest.mark.parametrize(
    ("task", "step", "company"), list(itertools.product(TASKS, STEPS, COMPANIES))
)
def test_a_step_sees_what_its_task_saw_and_leaves_no_connection(
    client, server, task, step, company
):
    """In each run, PostgreSQL first closes the connection of another step of the same kind."""
    for tenant, (language, zone) in TENANTS.items():
        arguments = {"step": step, "company": company, "language": language, "zone": zone}
        options = {"queue": "agency", "tenant": tenant, "max_attempts": 1}

        run = client.submit(f"agency.tasks.{task}", {"kwargs": arguments}, **options)

        seen = {"language": language, "zone": zone, "urlconf": f"urls_{language}"}
        seen |= {"prefix": "/agency/", "own": language, "customers": [tenant]}
        assert run.result(timeout=60) == [[seen, {}] if company == "beside" else seen, seen]
        until(lambda: not server.execute(CONNECTIONS).fetchall())


def test_a_step_that_outlives_its_task_closes_its_connection(client, server):
    for task in ("leave_a_loser", "let_the_loser_end"):
        client.submit(f"agency.tasks.{task}", {}, queue="agency", tenant="acme").result(timeout=60)

    until(lambda: not server.execute(CONNECTIONS).fetchall())
