"""A timeout or a cancel stops the query that a task runs on PostgreSQL."""

from contextlib import contextmanager

import pytest

from tests.django.ledgers import WAITING, server, working  # noqa: F401 - One is a fixture.
from tests.django.test_sessions import by_default, pgbouncer
from tests.waiting import until

# ruff: noqa: F811 - The functions name that fixture.

pytestmark = pytest.mark.long

SLOW = "SELECT pg_sleep(600)::text"
RUNNING = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
CLEAN_UP = "INSERT INTO entries SELECT 55 FROM pg_advisory_xact_lock(5)"


def sleepers(server):
    return server.connection.execute(RUNNING).fetchall()


def has_session(server, pid):
    return server.connection.execute("SELECT FROM pg_stat_activity WHERE pid = %s", pid).rowcount


@contextmanager
def expecting_cleanup(server):
    """`CLEAN_UP` waits until the block ends, and must then succeed."""
    server.connection.execute("DELETE FROM entries WHERE amount = 55; SELECT pg_advisory_lock(5)")
    try:
        yield
    finally:
        server.connection.execute("SELECT pg_advisory_unlock(5)")
    until(lambda: server.connection.execute("SELECT FROM entries WHERE amount = 55").rowcount)


class TestDirect:
    @pytest.fixture(scope="class", params=["psycopg", "psycopg2"])
    @classmethod
    def ledger(cls, request, server):
        with by_default(server.settings, driver=request.param) as ledger:
            ledger.run("in_process")  # A timeout must not pass while that process starts.
            yield ledger

    @pytest.mark.parametrize("kind", ["in_process", "plain", "on_loop", "in_step", "in_plain_step"])
    def test_a_timeout_stops_the_query(self, server, ledger, kind):
        handle = ledger.start(kind, SLOW, timeout=2)
        until(lambda: sleepers(server))

        ended = handle.ended(timeout=60)

        until(lambda: not sleepers(server))
        assert (ended["status"], "canceling" in ended["error"]) == ("failed", False), ended["error"]

    @pytest.mark.parametrize("kind", ["in_process", "plain", "on_loop", "in_step", "in_plain_step"])
    def test_a_cancel_stops_the_query_and_ends_its_session(self, server, ledger, kind):
        handle = ledger.start(kind, SLOW)
        until(lambda: sleepers(server))
        (pid,) = sleepers(server)

        handle.cancel()

        assert handle.ended(timeout=60)["status"] == "cancelled"
        until(lambda: not has_session(server, pid))

    def test_the_timeout_of_a_step_stops_its_query(self, server, ledger):
        assert "took more than 1 s" in ledger.run("in_timed_step", SLOW)
        until(lambda: not sleepers(server))

    @pytest.mark.parametrize("kind", ["with_cleanup", "compensating"])
    def test_the_cleanup_after_a_stopped_query_runs(self, server, ledger, kind):
        with expecting_cleanup(server):
            handle = ledger.start(kind, SLOW, CLEAN_UP)
            until(lambda: sleepers(server))

            handle.cancel()

            until(lambda: server.connection.execute(WAITING).fetchall())

    def test_neither_a_cancel_nor_a_timeout_stops_a_compensation(self, server, ledger):
        with expecting_cleanup(server):
            handle = ledger.start("compensating", "SELECT 1 / 0", CLEAN_UP, timeout=1)
            until(lambda: server.connection.execute(WAITING).fetchall())

            handle.cancel()

            waited = "SELECT FROM pg_locks WHERE now() - waitstart > '3 s'"
            until(lambda: server.connection.execute(waited).rowcount)


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_a_silent_server_does_not_freeze_the_worker(server, driver):
    with working(server.settings, slots=2, driver=driver) as ledger:
        handle = ledger.start("plain", SLOW)
        until(lambda: sleepers(server))

        with server.silent() as count_waiting:
            handle.cancel()
            until(count_waiting)
            assert ledger.start("without_database").result(timeout=20) == "answered"

        assert handle.ended(timeout=60)["status"] == "cancelled"
        until(lambda: not sleepers(server))


@pytest.mark.parametrize(("kind", "mode"), [("plain", "transaction"), ("in_process", "session")])
def test_a_cancel_stops_the_query_behind_a_pooler(server, request, kind, mode):
    if kind == "in_process":  # The reference asks for this setting.
        server.connection.execute("ALTER ROLE test SET client_connection_check_interval = 500")
        request.addfinalizer(lambda: server.connection.execute("ALTER ROLE test RESET ALL"))
    with pgbouncer(server.settings, mode) as settings, by_default(settings) as ledger:
        handle = ledger.start(kind, SLOW)
        until(lambda: sleepers(server))

        handle.cancel()

        until(lambda: not sleepers(server))


def test_a_process_changes_no_setting_behind_a_pooler(server):
    with pgbouncer(server.settings, "transaction") as settings, by_default(settings) as ledger:
        assert ledger.run("in_process", "SHOW client_connection_check_interval")["answer"] == "0"
