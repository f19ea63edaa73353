"""The page on SQLAlchemy's outbox runs with SQLite and a real cluster."""

import asyncio

import pytest
import sqlalchemy as sa
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

from quorate import task
from quorate.client.outbox.relays import stop_relays
from tests.manual.pages import block

pytestmark = pytest.mark.slow

PAGE = "docs/integrations/sqlalchemy.md"


@task("confirm")
def confirm(order_id: int) -> None: ...


def follow(page, *parts):
    for part in parts:
        exec(block(PAGE, part), vars(page))  # noqa: S102 - Our own manual.


@pytest.fixture
def page(run, tmp_path):
    """The page's module, with the outbox and its table."""

    class Base(orm.DeclarativeBase):
        pass

    class Order(Base):
        __tablename__ = "orders"
        id = sa.Column(sa.Integer, primary_key=True)

    engine = sa.create_engine(f"sqlite:///{tmp_path / 'shop.db'}", poolclass=sa.NullPool)
    module = run(PAGE, without=["outbox."], engine=engine, Base=Base, Order=Order)
    Base.metadata.create_all(engine)
    vars(module).update(Session=orm.Session, AsyncSession=AsyncSession, confirm=confirm)
    yield module
    stop_relays()


def test_the_task_of_an_order_can_be_read_after_the_commit(page, quorate_cluster, capsys):
    follow(page, "session.begin", "outbox.deliver")

    assert capsys.readouterr().out == block(PAGE, "pending", "text")
    assert [each.arguments for each in quorate_cluster.submitted(confirm)] == [{"order_id": 1}]


async def test_an_async_session_adds_a_task_with_options(page, quorate_cluster):
    follow(page, "def confirm_for")
    url = page.engine.url.set(drivername="sqlite+aiosqlite")
    engine = create_async_engine(url, poolclass=sa.NullPool)

    async with AsyncSession(engine) as session, session.begin():
        await page.confirm_for(session, "acme", 7)

    (submitted,) = await asyncio.to_thread(quorate_cluster.submitted, confirm)
    assert (submitted.arguments, submitted["tenant"]) == ({"order_id": 7}, "acme")


def test_a_waiting_row_is_listed_with_its_reason(page, capsys):
    row = {"id": "left", "submission": "{}", "last_error": "queue_full"}
    with page.engine.begin() as connection:
        connection.execute(page.outbox.table.insert(), row)

    follow(page, "outbox.waiting")

    assert capsys.readouterr().out == "left 0:00:00 queue_full\n"


def test_a_rejected_row_is_printed_and_discarded(page, quorate_cluster, capsys):
    taken = confirm.submit(98).id
    with page.engine.begin() as connection:
        page.outbox.add(connection, confirm.using(id=taken).submission(99))
    page.outbox.flush()

    follow(page, "outbox.refused")

    assert (taken in capsys.readouterr().out, page.outbox.refused()) == (True, [])
    assert [each.arguments for each in quorate_cluster.submitted(confirm)] == [{"order_id": 98}]


def test_its_own_test_passes(page, quorate_cluster):
    follow(page, "def test_")

    page.test_a_commit_submits_the_task(quorate_cluster)
