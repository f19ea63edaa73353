"""A task type, and the steps that the tests of the outbox share."""

import sqlalchemy as sa

from quorate import Client, task
from quorate.client.outbox.rows import new_row
from quorate.sqlalchemy import Outbox


@task("confirm")
def confirm(order: int) -> int:
    return order


def with_async_driver(url):
    return url.replace("sqlite:", "sqlite+aiosqlite:").replace("pymysql", "aiomysql")


def created(engine, **options):
    outbox = Outbox(engine, sa.MetaData(), **options)
    outbox.table.metadata.create_all(engine)
    return outbox


def commit(outbox, engine, *submissions):
    with engine.begin() as connection:
        return [outbox.add(connection, each) for each in submissions]


def leave_behind(outbox, engine, *submissions):
    """Commit rows as a process does that dies before it submits them."""
    rows = [new_row(each, Client())[1] for each in submissions]
    with engine.begin() as connection:
        connection.execute(outbox.table.insert(), [row._asdict() for row in rows])
    return rows


def rows_in(outbox, engine):
    with engine.connect() as connection:
        return connection.execute(outbox.table.select()).all()


def orders(client):
    return sorted(each["data"] for each in client.tasks())
