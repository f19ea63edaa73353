"""Real databases: SQLite in a file, and PostgreSQL and MariaDB servers that the tests start."""

from __future__ import annotations

import pytest
import sqlalchemy as sa

from benchmarks.postgres import postgres, programs
from quorate import BlockingClient
from quorate.client.outbox.relays import stop_relays
from tests.mariadb import mariadb
from tests.ports import next_port
from tests.sqlalchemy.ordering import created


@pytest.fixture(scope="session")
def postgres_server():
    if programs() is None:
        pytest.skip("PostgreSQL is not installed")
    with postgres(next_port()) as url:
        yield url


@pytest.fixture
def postgresql(postgres_server):
    """The URL of an empty database."""
    engine = sa.create_engine(postgres_server, poolclass=sa.NullPool)
    with engine.begin() as connection:
        connection.exec_driver_sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    return postgres_server


@pytest.fixture(scope="session")
def mariadb_server():
    with mariadb(next_port()) as url:
        yield url


@pytest.fixture
def mysql(mariadb_server):
    """The URL of an empty database."""
    with sa.create_engine(mariadb_server, poolclass=sa.NullPool).begin() as connection:
        connection.exec_driver_sql("DROP DATABASE shop")
        connection.exec_driver_sql("CREATE DATABASE shop")
    return mariadb_server


@pytest.fixture
def sqlite(tmp_path):
    """The URL of an empty database."""
    return f"sqlite:///{tmp_path / 'shop.sqlite3'}"


@pytest.fixture
def database(request):
    """The URL of an empty database in SQLite, unless the test has another kind as its parameter."""
    return request.getfixturevalue(getattr(request, "param", "sqlite"))


@pytest.fixture
def engine(database):
    engine = sa.create_engine(database)
    yield engine
    stop_relays()
    engine.dispose()


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield client


@pytest.fixture
def outbox(engine, quorate_cluster):  # noqa: ARG001 - It becomes the default cluster.
    return created(engine)


@pytest.fixture(autouse=True)
def _no_relay_outlives_its_test():
    yield
    stop_relays()
