"""Real Airflow, with only its broker changed. `scripts/test-airflow` installs it and runs this."""

import os
import secrets
import socket
import subprocess
from contextlib import ExitStack

import psycopg
import pytest

from benchmarks.postgres import postgres
from quorate import BlockingClient
from tests.celery.conftest import kill
from tests.ports import next_port
from tests.waiting import until

AIRFLOW = os.environ.get("QUORATE_TEST_AIRFLOW", "")
TASKS = 50

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1_200),
    pytest.mark.skipif(not AIRFLOW, reason="scripts/test-airflow runs it"),
]

DAG = """
from datetime import datetime
from airflow.sdk import DAG, task

@task
def note(number):
    with open({runs!r}, "a") as file:
        print(number, file=file)

with DAG("many", schedule="@once", start_date=datetime(2020, 1, 1), is_paused_upon_creation=False):
    for number in range({count}):
        note(number)
"""


def settings_of(database, urls, port):
    return {
        "CELERY__BROKER_URL": "quorate://" + ",".join(urls).replace("http://", ""),
        "CELERY__SYNC_PARALLELISM": "3",  # As on four processors: each batch is sent by forks.
        "CELERY__WORKER_CONCURRENCY": "4",
        "CORE__EXECUTOR": "CeleryExecutor",
        "CORE__LOAD_EXAMPLES": "False",
        "CORE__EXECUTION_API_SERVER_URL": f"http://127.0.0.1:{port}/execution/",
        "API__BASE_URL": f"http://127.0.0.1:{port}",
        "API_AUTH__JWT_SECRET": secrets.token_hex(64),
        "DATABASE__SQL_ALCHEMY_CONN": database.replace("psycopg", "psycopg2"),
        "USAGE_DATA_COLLECTION__ENABLED": "False",
    }


def accepts(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.fixture
def airflow(cluster, tmp_path):
    """Starts Airflow with the DAG. Yields its database."""
    (tmp_path / "dags").mkdir()
    (tmp_path / "dags/many.py").write_text(DAG.format(runs=str(tmp_path / "runs"), count=TASKS))
    with ExitStack() as stack:
        database, port = stack.enter_context(postgres(next_port())), next_port()
        settings = settings_of(database, cluster.urls, port)
        variables = os.environ | {f"AIRFLOW__{name}": text for name, text in settings.items()}
        variables |= {"AIRFLOW_HOME": str(tmp_path), "C_FORCE_ROOT": "1"}
        variables |= {"SCARF_ANALYTICS": "false", "DO_NOT_TRACK": "1"}

        def start(name, *arguments):
            log = stack.enter_context((tmp_path / f"{name}.log").open("w"))
            options = {"cwd": tmp_path, "env": variables, "stdout": log, "stderr": log}
            process = subprocess.Popen([AIRFLOW, name, *arguments], process_group=0, **options)
            stack.callback(kill, process)
            return process

        assert start("db", "migrate").wait() == 0
        start("api-server", "--host=127.0.0.1", f"--port={port}", "--apps=execution")
        assert start("dags", "reserialize").wait() == 0
        start("celery", "worker", "--skip-serve-logs")
        until(lambda: accepts(port))
        until(lambda: "ready." in (tmp_path / "celery.log").read_text())
        start("scheduler", "--skip-serve-logs")
        url = database.replace("+psycopg", "")
        yield stack.enter_context(psycopg.connect(url, autocommit=True))


def test_a_dag_runs_each_task_once_although_the_leader_is_killed(airflow, cluster, tmp_path):
    def ended():
        query = "SELECT state FROM task_instance WHERE state IN ('success', 'failed')"
        return [state for (state,) in airflow.execute(query)]

    with BlockingClient(cluster.urls) as client:
        until(lambda: list(client.tasks()) or ended())
        for count in range(TASKS):
            until(lambda count=count: len(ended()) > count)
            if count == TASKS // 5:
                cluster.run(cluster.kill(client.cluster()["leader"]))

    assert ended() == ["success"] * TASKS
    assert sorted(map(int, (tmp_path / "runs").read_text().split())) == list(range(TASKS))
