"""The outbox works with the application's locks, binds, pools and event loops."""

import asyncio
import contextlib

import aiosqlite
import psycopg
import pytest
import sqlalchemy as sa
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import Session, declarative_base

from quorate import task
from quorate.client.outbox.relays import stop_relays
from quorate.sqlalchemy import Outbox
from tests.mariadb import LOGGING_STATEMENTS
from tests.sqlalchemy.ordering import commit, confirm, created, leave_behind, orders, rows_in
from tests.waiting import until

pytestmark = pytest.mark.slow

on_servers = pytest.mark.parametrize("database", ["postgresql", "mysql"], indirect=True)


@pytest.mark.long
@on_servers
@pytest.mark.parametrize("level", ["READ UNCOMMITTED", "REPEATABLE READ", "SERIALIZABLE"])
def test_an_open_transaction_neither_delays_others_nor_is_submitted(engine, client, level):
    commit_beside_an_open_transaction(engine, isolation_level=level)

    assert orders(client) == list(range(51))


@pytest.mark.long
@pytest.mark.parametrize("database", ["mysql"], indirect=True)
def test_a_server_may_log_statements(engine, client):
    commit_beside_an_open_transaction(engine, connect_args=LOGGING_STATEMENTS)

    assert orders(client) == list(range(51))


def commit_beside_an_open_transaction(engine, **options):
    own = sa.create_engine(engine.url, poolclass=sa.NullPool, **options)
    outbox = created(own)

    with own.connect() as slow:
        outbox.add(slow, confirm.submission(-1))
        with outbox.__quorate_resource__().manager():
            for numbers in (range(50), [50]):
                commit(outbox, own, *map(confirm.submission, numbers))
                until(lambda: not rows_in(outbox, engine))


@pytest.mark.long
@on_servers
def test_waiting_rows_are_explained_and_discarded_beside_an_open_transaction(
    outbox, engine, client
):
    client.refuse_type("confirm")

    with engine.connect() as slow:
        outbox.add(slow, confirm.submission(-1))
        ids = commit(outbox, engine, *map(confirm.submission, range(50)))
        until(lambda: all(row.last_error for row in rows_in(outbox, engine)))

        assert outbox.discard(*ids) == 50


class RoutingSession(Session):
    """Tells writes from reads as SQLAlchemy's manual suggests."""

    def get_bind(self, mapper=None, clause=None):  # noqa: ARG002 - It is passed by name.
        is_write = self._flushing or isinstance(clause, sa.Update | sa.Delete)
        return self.info["primary" if is_write else "replica"]


@pytest.mark.parametrize("has_own_engine", [False, True], ids=["application", "test"])
@pytest.mark.parametrize("kind", ["base", "only binds", "table", "router"])
def test_the_row_goes_where_the_session_writes(engine, client, tmp_path, kind, has_own_engine):
    other, unused = (
        sa.create_engine(f"sqlite:///{tmp_path / name}", poolclass=sa.NullPool) for name in "ab"
    )
    base = declarative_base()
    outbox = Outbox(unused if has_own_engine else engine, base.metadata)
    outbox.table.create(engine)
    sessions = {
        "base": Session(other, binds={base: engine}),
        "only binds": Session(binds={base: engine}),
        "table": Session(engine, binds={base: other, outbox.table: engine}),
        "router": RoutingSession(info={"primary": engine, "replica": other}),
    }

    with sessions[kind] as session:
        outbox.add(session, confirm.submission(1))
        session.rollback()
        outbox.add(session, confirm.submission(2))
        session.commit()

    assert until(lambda: orders(client)) == [2]


@pytest.mark.parametrize(
    "database", ["sqlite", pytest.param("postgresql", marks=pytest.mark.long)], indirect=True
)
def test_views_that_hold_the_whole_pool_can_deliver(outbox, engine, client):
    (row,) = leave_behind(outbox, engine, confirm.submission(1))

    with contextlib.ExitStack() as views:
        for _ in range(15):
            views.enter_context(engine.connect())
        outbox.deliver(row.id)

    assert orders(client) == [1]


def test_the_engine_s_listeners_and_its_disposal_reach_the_outbox_s_connection(outbox, engine):
    used, closed = [], []
    sa.event.listen(engine, "begin", lambda it: used.append(it.connection.dbapi_connection))
    sa.event.listen(engine, "close", lambda connection, _record: closed.append(connection))

    outbox.deliver("unknown")
    engine.dispose()

    assert used[0] in closed


def test_a_database_that_cannot_be_reached_raises_sqlalchemy_s_error(tmp_path):
    outbox = Outbox(sa.create_engine(f"sqlite:///{tmp_path}/missing/file"), sa.MetaData())

    with pytest.raises(sa.exc.OperationalError, match="unable to open"):
        outbox.waiting()


def connected_by_connector(engine, *, is_bound=True):
    """An engine whose connector works only on the event loop that uses it first."""
    loops, url = [], engine.url

    async def connect():
        loops.append(asyncio.get_running_loop())
        if is_bound and loops[-1] is not loops[0]:
            raise RuntimeError("the connector belongs to another event loop")
        if engine.name == "sqlite":
            return await aiosqlite.connect(url.database)
        return await psycopg.AsyncConnection.connect(str(url.set(drivername="postgresql")))

    given = url.set(drivername="sqlite+aiosqlite") if engine.name == "sqlite" else url
    return create_async_engine(
        given,
        async_creator=connect,
        poolclass=sa.AsyncAdaptedQueuePool,
        pool_size=1,
        max_overflow=0,
    )


@pytest.mark.parametrize(
    "database", ["sqlite", pytest.param("postgresql", marks=pytest.mark.long)], indirect=True
)
async def test_a_connector_is_used_on_the_application_s_loop(engine, client):
    bound = connected_by_connector(engine)
    outbox = Outbox(bound, created(engine).table.metadata)
    (row,) = leave_behind(outbox, engine, confirm.submission(1))

    async with bound.begin() as connection:
        await outbox.adeliver(row.id)
        await outbox.add(connection, confirm.submission(2))
    await asyncio.to_thread(until, lambda: not rows_in(outbox, engine))
    await asyncio.to_thread(stop_relays)
    await bound.dispose()

    assert orders(client) == [1, 2]


@pytest.mark.long
async def test_blocking_methods_do_not_wait_for_the_loop_that_they_block(engine, client):
    unbound = connected_by_connector(engine, is_bound=False)
    outbox = Outbox(unbound, created(engine).table.metadata)

    async with unbound.begin() as connection:
        await outbox.add(connection, confirm.submission(1))

    assert (outbox.flush(), outbox.refused(), orders(client)) == (True, [], [1])
    await asyncio.to_thread(stop_relays)
    await unbound.dispose()


@pytest.mark.long
def test_a_worker_shares_a_connector_with_its_handlers(engine, quorate_cluster, client):
    bound = connected_by_connector(engine)
    outbox = Outbox(bound, created(engine).table.metadata)

    @task("query", max_attempts=1)
    async def query() -> int:
        async with bound.connect() as connection:
            answer = await connection.scalar(sa.select(7))
        await bound.dispose()
        return answer

    (row,) = leave_behind(outbox, engine, query.submission())
    quorate_cluster.serve(query, resources=[outbox])
    until(lambda: not rows_in(outbox, engine))

    assert client.handle(row.id).result(timeout=60) == 7
