"""Real databases: SQLite in a file, and a PostgreSQL server that the tests start."""

from __future__ import annotations

import pytest
import sqlalchemy as sa

from benchmarks.postgres import postgres, programs
from quorate.gateway.client.outbox.relays import stop_relays
from tests.ports import next_port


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


@pytest.fixture
def sqlite(tmp_path):
    """The URL of an empty database."""
    return f"sqlite:///{tmp_path / 'shop.sqlite3'}"


@pytest.fixture(params=["sqlite", pytest.param("postgresql", marks=pytest.mark.integration)])
def database(request):
    """The URL of an empty database of each kind."""
    return request.getfixturevalue(request.param)


@pytest.fixture(autouse=True)
def _no_relay_outlives_its_test():
    yield
    stop_relays()
