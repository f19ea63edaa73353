"""A crash can come directly before and after each commit of a session of SQLAlchemy."""

import asyncio
from pathlib import Path

import pytest
import sqlalchemy as sa
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

from quorate import task
from quorate.testing import MemoryCluster
from quorate.testing.crashes.points import Point
from quorate.testing.crashes.sources import Sources
from quorate.testing.crashes.trial import Scope, Trial

pytestmark = pytest.mark.long

HERE = Path(__file__)
NOTIFY = sa.text("INSERT OR IGNORE INTO notified VALUES (13)")


@pytest.fixture
def engine(tmp_path):
    engine = sa.create_engine(f"sqlite:///{tmp_path}/shop.db", connect_args={"timeout": 1})
    with engine.begin() as connection:
        connection.exec_driver_sql("CREATE TABLE notified (id PRIMARY KEY)")
    yield engine
    engine.dispose()


def mails_by_point(handler, engine, mails):
    """How many mails a crash at each commit leaves."""
    scope = Scope(Sources(HERE, HERE.parent))

    def run(point):
        mails.clear()
        with engine.begin() as connection:
            connection.exec_driver_sql("DELETE FROM notified")
        with Trial(scope, point) as trial, MemoryCluster() as cluster:
            cluster.serve(handler)
            handler.submit()
            cluster.run_until_idle()
        return trial

    found = {}
    for place, count in run(None).visits.items():
        if ":commit" in place:
            fault = run(Point(place)).fault
            found[place.rpartition(":")[2]] = (count, len(mails))
            assert "# Nearest." in str(fault)
            assert "callbacks" not in fault.what
    return found


def mail_after_commit(sessions, mails):
    @sa.event.listens_for(sessions, "after_commit")
    def send(session):
        if not session.in_nested_transaction() and session.info.pop("is_new"):
            mails.append("hello")

    return sessions


def test_a_crash_comes_before_the_listeners_but_not_at_a_savepoint(engine):
    mails = []
    sessions = mail_after_commit(orm.sessionmaker(engine), mails)

    @task("notify")
    def notify():
        with sessions.begin() as session:  # Nearest.
            session.info["is_new"] = session.execute(NOTIFY).rowcount
            session.begin_nested().commit()

    assert mails_by_point(notify, engine, mails) == {"commit": (1, 1), "committed": (1, 0)}


def test_a_session_that_outlives_its_run_is_rolled_back(engine):
    mails = []
    with mail_after_commit(orm.sessionmaker(engine), mails)() as session:

        @task("notify")
        def notify():
            try:
                session.info["is_new"] = session.execute(NOTIFY).rowcount
                session.commit()  # Nearest.
            finally:
                session.close()

        assert mails_by_point(notify, engine, mails) == {"commit": (1, 1), "committed": (1, 0)}


def test_an_async_session_has_these_points_too(engine):
    mails = []
    sessions = mail_after_commit(orm.sessionmaker(), mails).class_
    url = engine.url.set(drivername="sqlite+aiosqlite")
    async_engine = create_async_engine(url, poolclass=sa.NullPool)

    @task("notify")
    async def notify():
        async with AsyncSession(async_engine, sync_session_class=sessions) as session:
            session.info["is_new"] = (await session.execute(NOTIFY)).rowcount
            await session.commit()  # Nearest.

    assert mails_by_point(notify, engine, mails) == {"commit": (1, 1), "committed": (1, 0)}
    asyncio.run(async_engine.dispose())


def test_sqlalchemy_can_analyse_the_lambdas_and_functions_of_a_handler(engine):
    class Base(orm.DeclarativeBase):
        pass

    class Notified(Base):
        __tablename__ = "notified"
        id = sa.Column(sa.Integer, primary_key=True)

    @task("find")
    def find():
        def is_small(cls):
            return sa.and_(cls.id.is_not(None), cls.id.between(0, 99))

        options = [
            orm.with_loader_criteria(
                Notified, lambda cls: sa.and_(cls.id.is_not(None), cls.id > 1)
            ),
            orm.with_loader_criteria(Notified, is_small),
        ]
        with orm.Session(engine) as session:
            session.execute(NOTIFY)
            return [row.id for row in session.scalars(sa.select(Notified).options(*options))]

    with Trial(Scope(Sources(HERE, HERE.parent))), MemoryCluster() as cluster:
        cluster.serve(find)

        assert find.using(max_attempts=1).submit().result() == [13]
