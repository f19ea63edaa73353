"""A task that is added to the outbox exists if and only if its transaction commits."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
from datetime import timedelta

import pytest
import sqlalchemy as sa
from sqlalchemy.dialects import mysql
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker
from sqlalchemy.schema import CreateTable

from quorate import BlockingClient, Client, Context, QueueFull, Submission, configure, task
from quorate.client.defaults import cluster_of_test
from quorate.client.outbox.relays import stop_relays
from quorate.protocol.wire.ids import new_id, uuid7, wall_ms
from quorate.sqlalchemy import Outbox
from quorate.testing.cluster import MemoryCluster
from tests.fixtures.outboxes import load_outbox
from tests.sqlalchemy.ordering import (
    commit,
    confirm,
    created,
    leave_behind,
    orders,
    rows_in,
    with_async_driver,
)
from tests.tokens import write_tokens
from tests.upgrade.released import since
from tests.waiting import until

pytestmark = pytest.mark.slow
# For what depends on a database's SQL, its locks or its driver.
on_each_database = pytest.mark.parametrize(
    "database",
    [
        "sqlite",
        *(pytest.param(each, marks=pytest.mark.long) for each in ("postgresql", "mysql")),
    ],
    indirect=True,
)

TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


@on_each_database
def test_a_committed_task_is_submitted_and_its_row_deleted(outbox, engine, client):
    with Session(engine) as session, session.begin():
        task_id = outbox.add(session, confirm.using(tenant="acme").submission(7))

    until(lambda: not rows_in(outbox, engine))
    (found,) = client.tasks()
    assert (found["id"], found["data"], found["tenant"]) == (task_id, 7, "acme")


@on_each_database
def test_a_task_is_submitted_only_after_the_commit(outbox, engine, client):
    with engine.connect() as connection:
        outbox.add(connection, confirm.submission(1))
        assert outbox.flush()
        before = orders(client)
        connection.commit()

        assert outbox.flush()
        assert (before, orders(client)) == ([], [1])


@on_each_database
def test_transactions_and_savepoints_that_are_rolled_back_submit_nothing(outbox, engine, client):
    session = scoped_session(sessionmaker(engine))
    outbox.add(session, confirm.submission(1))
    session.rollback()
    outbox.add(session, confirm.submission(2))
    with session.begin_nested():
        outbox.add(session, confirm.submission(3))
    with session.begin_nested() as outer:
        with session.begin_nested():
            outbox.add(session, confirm.submission(4))
        outer.rollback()
    session.commit()
    outbox.add(session, confirm.submission(5))
    session.remove()

    assert outbox.flush()
    assert orders(client) == [2, 3]


@pytest.mark.long
def test_a_commit_that_postgresql_turns_into_a_rollback_submits_nothing(postgresql, client):
    engine = sa.create_engine(postgresql, poolclass=sa.NullPool)
    outbox = created(engine)

    with engine.begin() as connection:
        outbox.add(connection, confirm.submission(1))
        with pytest.raises(sa.exc.DataError):
            connection.exec_driver_sql("SELECT 1 / 0")

    assert outbox.flush()
    assert orders(client) == []


@on_each_database
@pytest.mark.usefixtures("quorate_cluster")
async def test_async_sessions_and_connections_add_tasks(database, engine):
    async_engine = create_async_engine(with_async_driver(database))
    outbox = Outbox(async_engine, sa.MetaData())
    outbox.table.create(engine)

    async with AsyncSession(async_engine) as session:
        await outbox.add(session, confirm.submission(1))
        await session.rollback()
        first = await outbox.add(session, confirm.submission(2))
        await session.commit()
    async with async_engine.begin() as connection:
        second = await outbox.add(connection, confirm.submission(3))
    await async_engine.dispose()

    assert await asyncio.to_thread(outbox.flush)
    async with Client() as client:
        assert {each["id"]: each["data"] async for each in client.tasks()} == {first: 2, second: 3}
    assert outbox.refused() == []


@on_each_database
def test_a_task_gets_what_a_direct_submission_would_get(engine, client):
    request_ids = iter(["first", "too late"])

    def add_request_id(submission):
        submission.options["meta"] = {"request": next(request_ids)}

    outbox = created(engine, client=Client(traceparent=lambda: TRACE))
    configure(before_submit=[add_request_id])
    try:
        (task_id,) = commit(
            outbox, engine, Submission("raw", {"bytes": b"\xff"}, ttl=timedelta(hours=1))
        )
        assert outbox.flush()
    finally:
        configure()

    worker = client.register(types=["raw"])
    (lease,) = client.lease(worker["worker_id"], wait=10)
    assert (lease["id"], lease["data"]) == (task_id, {"bytes": b"\xff"})
    assert (lease["meta"], lease["traceparent"]) == ({"request": "first"}, TRACE)


@pytest.mark.parametrize(
    ("submission", "error", "message"),
    [
        (Submission("a", max_attempts=0), ValueError, "max_attempts must be .* 1000, not 0"),
        (Submission("a", "x" * (1 << 20)), ValueError, "data has 1,048,581 bytes, the limit is"),
        (Submission("a", object()), TypeError, "cannot be converted"),
        (confirm, TypeError, r"pass `handler.submission\(…\)`"),
    ],
    ids=["option", "size", "data", "handler"],
)
def test_a_mistake_is_refused_before_the_commit(sqlite, submission, error, message):
    engine = sa.create_engine(sqlite, poolclass=sa.NullPool)

    with pytest.raises(error, match=message):
        commit(Outbox(engine, sa.MetaData()), engine, submission)


def test_rows_wait_while_the_cluster_is_down(engine, client, caplog):
    outbox = created(engine, client=Client())
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))  # The port is in use, but nothing listens on it.
        with cluster_of_test("http://{}:{}".format(*silent.getsockname())):
            commit(outbox, engine, confirm.submission(1))
            until(lambda: "the outbox keeps its rows and tries again" in caplog.text)
            assert not outbox.flush(timeout=0)

    assert outbox.flush()
    assert (orders(client), rows_in(outbox, engine)) == ([1], [])


def test_a_row_whose_task_was_deleted_counts_as_delivered(outbox, engine, client):
    keyed = confirm.using(idempotency_key="order-1")
    client.call("delete_task", {"id": client.submit(keyed, 1).id})

    commit(outbox, engine, keyed.submission(1), confirm.submission(2))

    assert outbox.flush()
    assert (orders(client), outbox.refused()) == ([2], [])


def test_a_full_queue_delays_only_its_own_rows(outbox, engine, client):
    client.set_queue("narrow", max_length=1)
    narrow = [confirm.using(queue="narrow").submission(order) for order in (1, 2)]

    first, _ = commit(outbox, engine, *narrow, confirm.submission(3))[:2]
    until(lambda: orders(client) == [1, 3])
    client.cancel(first)

    assert outbox.flush()
    assert (orders(client), outbox.refused()) == ([1, 2, 3], [])


@on_each_database
def test_a_row_that_has_to_wait_holds_its_key(outbox, engine, client):
    client.refuse_type("held")
    commit(outbox, engine, Submission("held", 1, key="a"), Submission("free", 2, key="a"))
    commit(outbox, engine, Submission("free", 3, key="a"), Submission("free", 4, key="b"))
    until(lambda: 4 in orders(client))
    before = orders(client)

    client.accept_type("held")

    assert outbox.flush()
    assert (before, [each["data"] for each in client.tasks(sort="oldest")]) == ([4], [4, 1, 2, 3])


@on_each_database
def test_a_sweep_keeps_the_order_of_a_key_across_batches_and_traces(outbox, engine, client):
    rows = leave_behind(outbox, engine, *(Submission("a", n, key="a") for n in range(600)))
    with engine.begin() as connection:
        traced = outbox.table.update().values(trace='{"baggage": "plan=gold"}')
        connection.execute(traced.where(outbox.table.c.id.in_([row.id for row in rows[::100]])))

    with outbox.__quorate_resource__().manager():
        until(lambda: not rows_in(outbox, engine))

    assert [each["data"] for each in client.tasks(sort="oldest")] == list(range(600))


def test_the_cluster_of_a_test_gets_no_row_that_the_test_has_not_added(outbox, engine, client):
    real = {"id": new_id(), "submission": Submission("confirm", 1, key="a").to_json()}
    with engine.begin() as connection:
        connection.execute(outbox.table.insert(), real)
    leave_behind(outbox, engine, confirm.using(key="a").submission(2))

    with outbox.__quorate_resource__().manager():
        until(lambda: len(rows_in(outbox, engine)) == 1)

    assert (orders(client), rows_in(outbox, engine)[0].id) == ([2], real["id"])


@pytest.mark.long
def test_rows_wait_for_the_end_of_maintenance_and_for_their_type(outbox, engine, client):
    client.begin_maintenance()
    client.refuse_type("held")

    commit(outbox, engine, confirm.submission(1), Submission("held", 2))
    until(lambda: any("maintenance mode" in (row.reason or "") for row in outbox.waiting()))
    client.end_maintenance()
    until(lambda: len(outbox.waiting()) == 1)
    client.accept_type("held")

    assert outbox.flush()
    assert (sorted(each["type"] for each in client.tasks()), outbox.refused()) == (
        ["confirm", "held"],
        [],
    )


@on_each_database
def test_a_refused_row_is_kept_with_its_reason_and_can_be_retried(outbox, engine, client):
    taken = client.submit("other", 0, id=new_id()).id

    commit(
        outbox,
        engine,
        *(confirm.using(**each).submission(n) for n, each in enumerate([{}, {"id": taken}, {}], 1)),
    )
    assert outbox.flush()

    (row,) = outbox.refused()
    assert orders(client) == [0, 1, 3]
    assert row.reason == (
        f"task {taken} is known with another body, in which `type` differs: use another id"
        " (id_conflict)"
    )
    assert Submission.from_json(row.submission).data == 2

    client.cancel(taken)
    client.delete_tasks(status="cancelled")
    until(lambda: orders(client) == [1, 3])
    assert (outbox.retry(), outbox.flush()) == (1, True)
    assert (orders(client), outbox.refused()) == ([1, 2, 3], [])


@on_each_database
def test_any_process_can_deliver_a_task_before_it_reads_it(outbox, engine, client):
    (row,) = leave_behind(outbox, engine, confirm.submission(1))

    asyncio.run(outbox.adeliver(row.id))

    assert client.task(row.id)["data"] == 1
    until(lambda: not rows_in(outbox, engine))
    outbox.deliver(row.id)


@on_each_database
def test_a_worker_waits_for_the_table(engine, client, caplog):
    outbox = Outbox(engine, sa.MetaData())

    with outbox.__quorate_resource__().manager():
        until(lambda: "the outbox keeps its rows and tries again" in caplog.text)
        outbox.table.create(engine)
        leave_behind(outbox, engine, confirm.submission(1))

        assert outbox.flush()
        until(lambda: orders(client) == [1])


@on_each_database
def test_a_worker_delivers_what_a_crash_left_behind(outbox, engine, client):
    leave_behind(outbox, engine, *(confirm.submission(order) for order in range(300)))
    with engine.begin() as connection:
        connection.execute(outbox.table.insert(), {"id": new_id(), "submission": "{"})
    other = Outbox(engine, sa.MetaData(), client=client)

    with outbox.__quorate_resource__().manager(), other.__quorate_resource__().manager():
        leave_behind(outbox, engine, confirm.submission(300))
        until(lambda: len(rows_in(outbox, engine)) == 1)

    assert orders(client) == list(range(301))
    (damaged,) = outbox.refused()
    assert damaged.reason.startswith("the row cannot be read: ")
    assert (outbox.discard(damaged.id), rows_in(outbox, engine)) == (1, [])


def leave_overdue(outbox, engine, *submissions):
    """Commit rows as a process did that died a minute ago."""
    minute_ago = wall_ms() - 60_000
    for number, row in enumerate(leave_behind(outbox, engine, *submissions)):
        with engine.begin() as connection:
            update = outbox.table.update().where(outbox.table.c.id == row.id)
            connection.execute(update.values(id=uuid7(minute_ago + number, 0)))


def test_a_commit_also_delivers_what_a_crash_left_behind(engine, client):
    outbox = created(engine, client=client)
    leave_overdue(outbox, engine, *(Submission("a", number, key="a") for number in range(3)))

    commit(outbox, engine, confirm.submission(3))

    assert outbox.flush()
    assert (orders(client), outbox._relay(engine)._sweeper) == ([0, 1, 2, 3], None)
    until(lambda: not rows_in(outbox, engine))


def test_a_process_starts_no_sweeps_for_a_row_of_others_that_has_to_wait(engine, client):
    outbox = created(engine, client=client)
    client.refuse_type("held")
    leave_overdue(outbox, engine, Submission("held", 1))

    commit(outbox, engine, confirm.submission(2))

    assert outbox.flush()
    assert (orders(client), outbox._relay(engine)._sweeper) == ([2], None)
    assert outbox.waiting()[0].reason.startswith("type_refused: ")


@pytest.mark.parametrize("has_changed", [False, True], ids=["same body", "other body"])
def test_a_task_that_was_removed_before_its_row_is_not_made_again(
    outbox, engine, client, has_changed
):
    (row,) = leave_behind(outbox, engine, confirm.submission(1))
    # After an upgrade, the cluster may compute another digest for the same submission.
    sent = Submission.from_json(row.submission).body() | ({"priority": 9} if has_changed else {})
    client.call("submit", sent)
    client.cancel(row.id)
    client.delete_tasks(status="cancelled")
    until(lambda: not orders(client))

    with outbox.__quorate_resource__().manager():
        until(lambda: not rows_in(outbox, engine))

    assert orders(client) == []


@on_each_database
def test_a_row_that_waits_can_be_found_and_discarded(outbox, engine):
    first, second = leave_behind(outbox, engine, confirm.submission(1), confirm.submission(2))

    assert outbox.discard(first.id) == 1
    assert [row[:3] for row in outbox.waiting()] == [(second.id, second.submission, None)]


@pytest.mark.long
@pytest.mark.parametrize("first", ["revoked", "work"])
def test_rows_wait_for_a_token_that_may_submit(sqlite, tmp_path, caplog, first):
    tokens = write_tokens(tmp_path / "tokens.toml")
    engine = sa.create_engine(sqlite, poolclass=sa.NullPool)
    outbox = created(engine)

    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
        try:
            configure(cluster.url, token=tokens.get(first, first))
            (task_id,) = commit(outbox, engine, confirm.submission(1))
            until(lambda: "the outbox keeps its rows and tries again" in caplog.text)
            configure(token=tokens["submit"])

            assert outbox.flush()
            with BlockingClient() as client:
                assert client.task(task_id)["data"] == 1
        finally:
            stop_relays()
            configure()


def test_the_fixture_runs_the_tasks_of_an_engine_in_memory(sqlite, quorate_cluster):
    outbox = Outbox(sa.create_engine(sqlite), sa.MetaData())
    of_test = sa.create_engine("sqlite://", poolclass=sa.StaticPool)
    outbox.table.create(of_test)

    commit(outbox, of_test, confirm.submission(7))

    assert [each.arguments for each in quorate_cluster.submitted(confirm)] == [{"order": 7}]
    of_test.dispose()


def test_the_fixture_runs_the_tasks_that_handlers_add(outbox, engine, quorate_cluster):
    done = []

    @task("count")
    def count(_context: Context, left: int) -> None:
        done.append(left)
        if left:
            commit(outbox, engine, count.submission(left - 1))

    quorate_cluster.serve(count)
    commit(outbox, engine, count.submission(2))
    quorate_cluster.run_until_idle()

    assert done == [2, 1, 0]


FORKING = """
import os, sys, sqlalchemy as sa
from quorate import Submission
from quorate.sqlalchemy import Outbox

engine = sa.create_engine(sys.argv[1])
outbox = Outbox(engine, sa.MetaData())

def commit(order):
    with engine.begin() as connection:
        outbox.add(connection, Submission("confirm", order))

commit(1)
outbox.flush()
if child := os.fork():
    os.waitpid(child, 0)
    commit(3)
else:
    engine.dispose(close=False)
    commit(2)
"""


@pytest.mark.long
def test_a_program_and_its_fork_submit_their_tasks_before_they_end(sqlite, quorate_cluster, client):
    created(sa.create_engine(sqlite, poolclass=sa.NullPool))

    done = subprocess.run(
        [sys.executable, "-W", "ignore::DeprecationWarning", "-c", FORKING, sqlite],
        env=os.environ | {"QUORATE_URL": quorate_cluster.url},
        capture_output=True,
        text=True,
        timeout=120,
        check=True,
    )

    assert (orders(client), done.stderr) == ([1, 2, 3], "")


def test_the_table_has_room_for_large_tasks_in_mysql():
    table = Outbox(sa.create_engine("sqlite://"), sa.MetaData()).table

    assert "submission LONGTEXT" in str(CreateTable(table).compile(dialect=mysql.dialect()))


def test_tasks_of_one_transaction_can_depend_on_each_other(outbox, engine, client):
    with engine.begin() as connection:
        first = outbox.add(connection, confirm.submission(1))
        options = {"depends_on": [first], "notify": confirm}
        second = outbox.add(connection, confirm.using(**options).submission(2))

    assert outbox.flush()
    found = client.task(second)
    assert (found["depends_on"], found["notify"]["type"]) == ([first], "confirm")


@pytest.mark.parametrize("has_own_id", [False, True])
def test_a_row_waits_for_the_row_of_its_dependency(outbox, engine, client, has_own_id):
    options = {"id": new_id()} if has_own_id else {}
    (row,) = leave_behind(outbox, engine, confirm.using(**options).submission(1))

    commit(outbox, engine, confirm.using(depends_on=[options.get("id", row.id)]).submission(2))

    assert until(outbox.flush)
    assert (orders(client), outbox.refused()) == ([1, 2], [])


def test_a_row_whose_dependency_is_nowhere_is_refused(outbox, engine):
    commit(outbox, engine, confirm.using(depends_on=[new_id()]).submission(1))

    (row,) = until(outbox.refused)
    assert row.reason.startswith("depends_on: ")


@on_each_database
@pytest.mark.parametrize("has_own_id", [False, True])
def test_delivering_a_row_delivers_its_dependencies_first(outbox, engine, client, has_own_id):
    ids = []
    for order in range(3):
        own = {"id": new_id()} if has_own_id and not order else {}
        submission = confirm.using(depends_on=ids[-1:], **own).submission(order)
        (row,) = leave_behind(outbox, engine, submission)
        ids.append(own.get("id", row.id))

    outbox.deliver(ids[-1])

    assert orders(client) == [0, 1, 2]
    until(lambda: not rows_in(outbox, engine))


@on_each_database
def test_any_process_learns_why_rows_wait(outbox, engine, client):
    client.set_queue("full", max_length=1)
    client.submit("t", queue="full")
    ids = commit(outbox, engine, *map(confirm.using(queue="full").submission, (1, 2)))
    (last,) = commit(outbox, engine, confirm.using(depends_on=ids).submission(3))
    other = Outbox(engine, sa.MetaData())

    until(lambda: all(row.reason for row in other.waiting()))

    codes = [row.reason.partition(":")[0] for row in other.waiting()]
    assert codes == ["queue_full", "queue_full", "invalid"]
    with pytest.raises(QueueFull):
        other.deliver(last)


def test_a_waiting_row_has_an_age(outbox, engine):
    row = {"id": uuid7(wall_ms() - 36 * 3_600_000, 0), "submission": "{}"}
    with engine.begin() as connection:
        connection.execute(outbox.table.insert(), row)

    assert outbox.waiting()[0].age.days == 1


@pytest.mark.parametrize("release", since("0.3.0"))
def test_a_worker_submits_the_rows_that_a_release_left_in_its_table(release, engine, client):
    ids = load_outbox(release, "sqlalchemy", engine.url.database)
    outbox = Outbox(engine, sa.MetaData(), client=client)

    with outbox.__quorate_resource__().manager():
        until(lambda: not rows_in(outbox, engine))

    order, mail, reminder = map(client.task, ids[:3])
    given = {"data": 7, "tenant": "acme", "key": "order-7", "priority": 7, "meta": {"by": "shop"}}
    assert {name: order[name] for name in given} == given
    assert mail["data"] == {"month": "März", "day": "2026-03-01", "scan": b"\x00\xff"}
    assert (mail["status"], reminder["status"]) == ("blocked", "scheduled")
    assert client.submit("remind", 7, delay=3_600, idempotency_key="once").id == reminder["id"]


@pytest.mark.parametrize("release", since("0.4.0"))
def test_the_debounced_rows_that_a_release_left_become_one_task(release, engine, client):
    ids = load_outbox(release, "sqlalchemy", engine.url.database)
    outbox = Outbox(engine, sa.MetaData(), client=client)

    with outbox.__quorate_resource__().manager():
        until(lambda: not rows_in(outbox, engine))

    newer, older = map(client.task, ids[3:5])
    assert (newer["id"], newer["data"]) == (older["id"], "version 2")


@pytest.mark.parametrize("release", since("0.7.0"))
def test_a_row_that_a_release_left_keeps_its_baggage(release, engine, client):
    load_outbox(release, "sqlalchemy", engine.url.database)

    with Outbox(engine, sa.MetaData(), client=client).__quorate_resource__().manager():
        (lease,) = client.lease(client.register(queues=["traced"])["worker_id"], wait=30)

    assert lease["baggage"] == "plan=gold"


def test_the_id_of_each_debounced_row_leads_to_the_task_with_the_last_data(outbox, engine, client):
    debounced = confirm.using(debounce=30, unique_key="cart", tenant="acme")
    with engine.begin() as connection:
        ids = [outbox.add(connection, debounced.submission(number)) for number in range(5)]
    assert outbox.flush()
    (found,) = client.tasks()

    assert (found["data"], {client.task(each)["id"] for each in ids}) == (4, {found["id"]})
    client.cancel(ids[3])
    assert client.handle(ids[2]).ended()["status"] == "cancelled"


def test_a_row_can_depend_on_a_debounced_row_that_has_joined_a_task(outbox, engine, client):
    debounced = confirm.using(debounce=30, unique_key="cart")
    first = client.submit(debounced, 1)
    joined = commit(outbox, engine, debounced.submission(2))
    assert outbox.flush()

    (dependant,) = commit(outbox, engine, confirm.using(depends_on=joined).submission(3))

    assert outbox.flush()
    assert client.task(dependant)["depends_on"] == [first.id]
