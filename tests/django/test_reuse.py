"""Which database sessions the runs of a real worker get, with `reuse_connections` on and off."""

import sqlite3
from contextlib import closing
from urllib.parse import urlsplit

import pymysql
import pytest

from quorate.client.outbox.rows import TABLE as OUTBOX_TABLE
from tests.django.ledgers import (  # noqa: F401 - One is a fixture.
    INSERT,
    KEPT,
    POOL_OF_ONE,
    TABLE,
    WAITING,
    each_kind,
    server,
    working,
)
from tests.mariadb import mariadb
from tests.ports import next_port
from tests.waiting import until

# ruff: noqa: F811 - The functions name that fixture.

pytestmark = pytest.mark.long


class TestOneSlot:
    @pytest.fixture(scope="class", params=["postgresql", "sqlite"])
    @classmethod
    def ledger(cls, request, tmp_path_factory):
        if request.param == "postgresql":
            database = request.getfixturevalue("server").settings
        else:
            path = str(tmp_path_factory.mktemp("ledger") / "ledger.sqlite3")
            with closing(sqlite3.connect(path)) as connection:
                connection.execute(TABLE)
            database = {"ENGINE": "django.db.backends.sqlite3", "NAME": path}
        with working(database | KEPT) as ledger:
            yield ledger

    @each_kind
    def test_tasks_in_a_row_have_one_session(self, ledger, kind):
        assert len({ledger.run(kind)["session"] for _ in range(5)}) == 1

    @each_kind
    @pytest.mark.parametrize("begin", ["atomic", "autocommit", "BEGIN"])
    def test_no_open_transaction_reaches_a_run(self, ledger, kind, begin):
        before = ledger.run(kind)["rows"]

        assert "open transaction of the database 'default'" in ledger.error(kind, begin, INSERT)
        assert ledger.run(kind, INSERT)["rows"] == before
        ledger.start(kind, "raise").ended(timeout=60)  # This would roll the second row back.
        assert ledger.run(kind)["rows"] == before + 1

    @each_kind
    def test_a_task_that_loses_no_change_completes(self, ledger, kind):
        assert ledger.error(kind, "autocommit", INSERT, "commit", "SELECT 1") is None

    @each_kind
    def test_a_session_ends_with_a_run_that_raises(self, ledger, kind):
        before = ledger.run(kind)["session"]

        ledger.start(kind, "raise").ended(timeout=60)

        assert ledger.run(kind)["session"] != before

    @pytest.mark.parametrize("kind", ["plain", "on_loop"])
    def test_a_session_ends_with_a_run_that_returns_after_a_cancel(self, ledger, kind):
        before = ledger.run(kind)["session"]

        ledger.cancel_while_running(kind)

        assert ledger.run(kind)["session"] != before

    @each_kind
    def test_a_run_gets_the_session_but_not_the_tenant_of_an_earlier_one(self, ledger, kind):
        before = ledger.run(kind, "tenant")

        after = ledger.run(kind)

        assert (after["session"], after["tenant"]) == (before["session"], None)
        assert after["local"] is None or kind == "in_process"  # A process keeps its own state.

    @pytest.mark.parametrize(("kind", "threads"), [("thread", 1), ("new_thread", 3)])
    def test_tasks_in_a_row_have_one_thread_unless_they_refuse(self, ledger, kind, threads):
        assert len({ledger.run(kind) for _ in range(3)}) == threads


def test_the_outbox_leaves_the_whole_pool_to_the_tasks(server):
    with (
        working(server.settings | POOL_OF_ONE, outbox=True) as ledger,
        server.connection.transaction(),
    ):
        # A sweep has its connection only for a moment, unless it must wait.
        server.connection.execute(f"LOCK TABLE {OUTBOX_TABLE}")
        until(lambda: server.connection.execute(WAITING).fetchall())

        assert ledger.run("plain", "SELECT 7")["answer"] == 7


@pytest.mark.parametrize(("level", "lines"), [("info", 0), ("debug", 2)])
def test_the_lines_of_a_good_run_need_the_level_debug(server, capfd, monkeypatch, level, lines):
    monkeypatch.setenv("QUORATE_LOG_LEVEL", level)
    with working(server.settings) as ledger:
        ledger.run("plain")
        ledger.start("on_loop", "raise").ended(timeout=60)

    logged = capfd.readouterr().err
    assert logged.count("path=ledger.tasks.plain state=") == lines
    assert "path=ledger.tasks.on_loop state=FAILED" in logged


@pytest.mark.parametrize(("database", "reuses"), [(KEPT, False), ({}, True)])
def test_reuse_needs_the_option_and_an_age(server, database, reuses):
    with working(server.settings | database, reuses=reuses) as ledger:
        sessions = {ledger.run(kind)["session"] for kind in ["plain", "on_loop", "in_process"] * 2}

        assert len(sessions) == 6
        until(lambda: server.count_others() == 0)


def test_a_session_ends_at_its_age(server):
    with working(server.settings | {"CONN_MAX_AGE": 1}) as ledger:
        first = ledger.run("plain")["session"]

        until(lambda: ledger.run("plain")["session"] != first)


def test_a_worker_keeps_one_session_for_each_slot(server):
    with working(server.settings | KEPT, slots=3) as ledger:
        sessions = set().union(*(ledger.together(3) for _ in range(10)))

        assert len(sessions) == server.count_others() == 3


@pytest.mark.parametrize(("kind", "reuses"), [("plain", True), ("in_process", False)])
def test_the_schema_of_django_tenants_does_not_reach_the_next_run(server, kind, reuses):
    database = server.settings | KEPT | {"ENGINE": "django_tenants.postgresql_backend"}
    with working(database, reuses=reuses) as ledger:
        before = ledger.run(kind, "schema", "SHOW search_path")

        after = ledger.run(kind, "SHOW search_path")

    assert (before["answer"], after["answer"]) == ("acme, public", "public")
    assert (after["session"] == before["session"]) == reuses


@pytest.mark.parametrize(
    ("database", "attempts"),
    [(KEPT | {"CONN_HEALTH_CHECKS": True}, 1), (KEPT, 3), ({"OPTIONS": {"pool": True}}, 2)],
    ids=["checked", "unchecked", "pool"],
)
def test_a_restart_of_the_database_fails_no_task_for_good(server, database, attempts):
    with working(server.settings | database, slots=4) as ledger:
        before = ledger.together(4)

        server.restart()

        assert ledger.run("plain", max_attempts=attempts)["session"] not in before


@pytest.mark.parametrize("database", [KEPT, POOL_OF_ONE], ids=["kept", "pool"])
def test_a_fork_neither_uses_nor_closes_the_session_of_an_earlier_run(server, database):
    query = "SELECT pg_backend_pid()"
    with working(server.settings | database) as ledger:
        before = ledger.run("plain", query)["answer"]

        assert ledger.run("in_fork", query) != before
        assert ledger.run("plain", query)["answer"] == before


def test_a_task_s_own_threads_return_their_connections_to_the_pool(server):
    with working(server.settings | POOL_OF_ONE, reuses=False) as ledger:
        assert [ledger.run("in_own_thread", "SELECT 7") for _ in range(3)] == [7] * 3


def test_a_run_commits_although_an_earlier_one_has_told_the_driver_not_to(server):
    with working(server.settings | KEPT) as ledger:
        before = ledger.run("plain", "driver")["rows"]

        ledger.run("plain", INSERT)

        assert ledger.run("plain")["rows"] == before + 1


def test_a_run_commits_although_an_earlier_one_has_told_mariadb_not_to():
    with mariadb(next_port()) as written:
        url = urlsplit(written)
        place = {"host": url.hostname, "port": url.port, "user": url.username}
        with pymysql.connect(**place, database=url.path[1:]) as connection:
            connection.query(TABLE)
        database = {"ENGINE": "django.db.backends.mysql", "NAME": url.path[1:]}
        with working(database | {k.upper(): v for k, v in place.items()} | KEPT) as ledger:
            first = ledger.run("plain", "SET autocommit=0", INSERT, "COMMIT", INSERT)

            ledger.run("plain", INSERT)

            last = ledger.run("plain")
    assert (last["rows"], last["session"]) == (2, first["session"])


@pytest.mark.parametrize(("database", "reuses"), [(KEPT, True), (POOL_OF_ONE, False)])
def test_an_unfinished_iterator_cannot_roll_back_a_later_run(server, database, reuses):
    with working(server.settings | database, reuses=reuses) as ledger:
        for kind in ("plain", "on_loop", "in_process"):
            before = ledger.run(kind, "iterate")["rows"]

            ledger.run(kind, "collect")

            assert ledger.run(kind)["rows"] == before + 1


def test_the_thread_of_to_thread_connects_again_after_a_restart(server):
    with working(server.settings | KEPT) as ledger:
        ledger.run("in_shared_thread", "SELECT 1")

        server.restart()

        assert ledger.run("in_shared_thread", "SELECT 7", max_attempts=2) == 7
