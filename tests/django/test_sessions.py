"""With the default settings, a worker's runs share connections, but no state of their sessions."""

import os
import shutil
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

import psycopg
import pytest

from quorate import Submission
from tests.django.ledgers import INSERT, each_kind, server, working  # noqa: F401 - A fixture.
from tests.ports import next_port
from tests.waiting import until

# ruff: noqa: F811 - The functions name that fixture.

pytestmark = pytest.mark.long

# How a task leaves some state behind, how the next one looks for it, and what that must find.
STATES = {
    "setting": ("SET statement_timeout = 7000", "SHOW statement_timeout", "0"),
    "time zone": ("SET TIME ZONE 'Asia/Tokyo'", "SHOW TimeZone", "UTC"),
    "own setting": ("SET shop.tenant = 'acme'", "SELECT current_setting('shop.tenant')", ""),
    "set-up": ("SET ledger.is_set_up = 'no'", "SHOW ledger.is_set_up", "yes"),
    "role": ("SET ROLE pg_monitor", "SELECT current_user", "test"),
    "table": ("CREATE TEMP TABLE draft ()", "SELECT to_regclass('draft')::text", None),
    "lock": (
        "SELECT pg_advisory_lock(7)::text",
        "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'",
        0,
    ),
    "cursor": ("DECLARE c CURSOR WITH HOLD FOR SELECT 1", "SELECT count(*) FROM pg_cursors", 0),
    "listener": ("LISTEN news", "SELECT count(*) FROM pg_listening_channels()", 0),
    "statement": ("PREPARE p AS SELECT 1", "SELECT count(*) FROM pg_prepared_statements", 0),
    "driver's level": ("serializable", "isolation", "read committed"),
}
UNFINISHED = ("pending", "processing", "retrying")


def by_default(database, **options):
    return working(database, reuses=None, **options)


def left_behind(ledger, kind):
    """What the next task finds of each state, and how many of those tasks had the same session."""
    found, shared = {}, 0
    for name, (leave, look, _) in STATES.items():
        first, second = ledger.start(kind, leave), ledger.start(kind, look)
        before, after = first.result(timeout=60), second.result(timeout=60)
        found[name] = after["answer"]
        shared += before["session"] == after["session"]
    return found, shared


@contextmanager
def pgbouncer(settings, mode, more=""):
    """Yield the settings for the same database behind PgBouncer."""
    if (program := shutil.which("pgbouncer", path=f"{os.defpath}:/usr/sbin")) is None:
        pytest.skip("PgBouncer is not installed")
    port = next_port()
    with tempfile.TemporaryDirectory() as home:
        Path(home).chmod(0o755)
        Path(home, "pgbouncer.ini").write_text(
            f"[databases]\npostgres = host=127.0.0.1 port={settings['PORT']} user=test {more}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
            f"auth_type = any\npool_mode = {mode}\nlog_connections = 0\nlog_disconnections = 0\n"
            "server_login_retry = 1\n"
        )
        options = {"user": "nobody"} if os.geteuid() == 0 else {}
        options |= {"cwd": home, "stderr": subprocess.PIPE, "text": True}
        with subprocess.Popen([program, "pgbouncer.ini"], **options) as process:
            try:
                assert any("process up" in line for line in process.stderr)
                yield settings | {"PORT": port}
            finally:
                process.kill()


@pytest.mark.slow
def test_a_task_gets_the_connection_but_no_state_of_an_earlier_one(server):
    with by_default(server.settings) as ledger:
        found, shared = left_behind(ledger, "plain")

    assert found == {name: expected for name, (*_, expected) in STATES.items()}
    assert shared == len(STATES)


class TestOneSlot:
    @pytest.fixture(scope="class", params=["psycopg", "psycopg2"])
    @classmethod
    def ledger(cls, request, server):
        with by_default(server.settings, driver=request.param) as ledger:
            assert ledger.run("plain", "library")["answer"] == request.param
            yield ledger

    @each_kind
    def test_that_holds_for_each_driver_and_each_kind_of_task(self, ledger, kind):
        found, shared = left_behind(ledger, kind)

        assert found == {name: expected for name, (*_, expected) in STATES.items()}
        assert shared == len(STATES)

    @each_kind
    def test_a_session_ends_with_a_run_that_raises(self, ledger, kind):
        runs = [ledger.start(kind), ledger.start(kind, "raise"), ledger.start(kind)]

        assert runs[0].result(timeout=60)["session"] != runs[2].result(timeout=60)["session"]

    @pytest.mark.parametrize("kind", ["plain", "on_loop", "in_process", "in_step", "in_plain_step"])
    @pytest.mark.parametrize("begin", ["atomic", "autocommit", "BEGIN"])
    def test_a_task_or_a_step_that_returns_without_its_commit_fails(self, ledger, kind, begin):
        before = ledger.run("plain")["rows"]

        assert "open transaction of the database 'default'" in ledger.error(kind, begin, INSERT)
        assert ledger.run("plain")["rows"] == before

    @pytest.mark.parametrize("is_made_inside", [True, False])
    def test_a_step_inside_a_transaction_is_refused(self, ledger, is_made_inside):
        error = ledger.error("step_in_transaction", is_made_inside)

        assert "put `transaction.atomic` inside the step's function" in error

    def test_a_task_completes_although_its_session_cannot_be_reset(self, ledger):
        kill = "SELECT set_config('statement_timeout', '1', false)"
        tables = "; ".join(f"CREATE TEMP TABLE t{number} (a text)" for number in range(300))

        first = ledger.run("plain", tables, kill)

        assert ledger.run("plain", "SHOW statement_timeout")["session"] != first["session"]

    def test_a_fork_does_not_use_the_session_of_an_earlier_run(self, ledger):
        query = "SELECT pg_backend_pid()"
        runs = [ledger.start(kind, query) for kind in ("plain", "in_fork", "plain")]
        before, in_fork, after = (each.result(timeout=60) for each in runs)

        assert before["answer"] != in_fork
        assert after["answer"] != in_fork


def test_an_idle_worker_has_no_connection_although_it_sweeps_the_outbox(server):
    with by_default(server.settings, slots=4, outbox=None) as ledger:
        ledger.together(4)

        until(lambda: server.count_others() == 0)


def test_a_session_that_the_server_has_ended_costs_no_attempt(server):
    end = "SELECT pg_terminate_backend(%s, 60000)"
    with by_default(server.settings) as ledger:
        before = ledger.run("plain", "SELECT pg_backend_pid()")

        server.connection.execute(end, [before["answer"]])

        assert ledger.run("plain")["session"] != before["session"]


def test_djangos_own_options_hold_for_each_run(server):
    server.connection.execute("GRANT SELECT ON entries TO pg_monitor")
    options = {"assume_role": "pg_monitor", "isolation_level": 3, "prepare_threshold": 0}
    database = server.settings | {"OPTIONS": options | {"server_side_binding": True}}
    with by_default(database) as ledger:
        actions = ["SELECT current_user", "isolation"] * 2
        runs = [ledger.start("plain", action) for action in actions]
        seen = [each.result(timeout=60) for each in runs]

    assert [each["answer"] for each in seen] == ["pg_monitor", "repeatable read"] * 2
    assert len({each["session"] for each in seen}) == 1


@pytest.mark.parametrize("kind", ["plain", "in_process"])
def test_the_schema_of_django_tenants_does_not_reach_the_next_run(server, kind):
    with by_default(server.settings | {"ENGINE": "django_tenants.postgresql_backend"}) as ledger:
        runs = [ledger.start(kind, *first, "SHOW search_path") for first in (["schema"], [])]
        before, after = (each.result(timeout=60) for each in runs)

    assert (before["answer"], after["answer"]) == ("acme, public", "public")
    assert after["session"] == before["session"]


def test_no_state_reaches_the_next_task_behind_pgbouncer(server):
    with pgbouncer(server.settings, "session") as settings, by_default(settings) as ledger:
        found, shared = left_behind(ledger, "plain")

    assert found == {name: expected for name, (*_, expected) in STATES.items()}
    assert shared == 0


@pytest.mark.parametrize(
    ("mode", "driver"),
    [("session", "psycopg"), ("transaction", "psycopg"), ("transaction", "psycopg2")],
)
def test_another_client_of_a_pooler_keeps_its_session(server, mode, driver):
    # In transaction mode, all clients then share one session, which the pooler has set up.
    size = 1 if mode == "transaction" else 5
    set_up = f"pool_size={size} connect_query='SET statement_timeout = 70000'"
    inserted = "SELECT count(*) FROM entries WHERE amount = 77"
    server.connection.execute("DELETE FROM entries WHERE amount = 77")
    with (
        pgbouncer(server.settings, mode, set_up) as settings,
        psycopg.connect(f"postgresql://test@127.0.0.1:{settings['PORT']}/postgres") as neighbour,
        by_default(settings, slots=4, driver=driver) as ledger,
    ):
        neighbour.execute("DECLARE mine CURSOR WITH HOLD FOR SELECT 7; PREPARE own AS SELECT 8")
        neighbour.commit()

        tasks = [Submission("ledger.tasks.insert", {"args": [77]}, max_attempts=1)] * 100
        ledger.client.submit_many(tasks)
        until(lambda: server.connection.execute(inserted).fetchone()[0] == len(tasks))

        queries = ("SHOW statement_timeout", "FETCH mine", "EXECUTE own")
        assert [neighbour.execute(query).fetchone()[0] for query in queries] == ["70s", 7, 8]


@pytest.mark.parametrize("threshold", [0, 2])
def test_a_run_uses_no_statement_that_an_earlier_one_has_prepared(server, threshold):
    options = {"server_side_binding": True, "prepare_threshold": threshold}
    with by_default(server.settings | {"OPTIONS": options}) as ledger:
        runs = [ledger.start("plain", *["SELECT 7"] * (number % 5 + 1)) for number in range(20)]
        seen = [each.result(timeout=60) for each in runs]

    assert [each["answer"] for each in seen] == [7] * 20
    assert len({each["session"] for each in seen}) < 20


@contextmanager
def direct(settings, _mode):
    yield settings


@pytest.mark.parametrize("mode", ["direct", "transaction"])
def test_many_tasks_complete_through_a_restart_of_the_database(server, mode):
    amounts = range(100_000, 102_000)
    inserted = "SELECT count(DISTINCT amount) FROM entries WHERE amount >= 100000"
    server.connection.execute("DELETE FROM entries WHERE amount >= 100000")
    through = direct if mode == "direct" else pgbouncer
    with through(server.settings, mode) as settings, by_default(settings, slots=4) as ledger:
        for first in amounts[::1_000]:
            data = ({"args": [amount]} for amount in range(first, first + 1_000))
            ledger.client.submit_many([Submission("ledger.tasks.insert", each) for each in data])
        until(lambda: server.connection.execute(inserted).fetchone()[0] > 200)

        server.restart()

        until(lambda: server.connection.execute(inserted).fetchone()[0] == len(amounts))
        until(lambda: not any(map(ledger.client.queue("default")["depth"].get, UNFINISHED)))
        assert ledger.client.queue("default")["dead_letters"] == 0
