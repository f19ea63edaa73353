"""The application and the worker's module of the crash test. Both kill themselves now and then.

As a program, it makes the transactions with the numbers from its first argument to its second, and
prints each number before it begins. Every third transaction is rolled back.
"""

from __future__ import annotations

import os
import random
import signal
import sys
import time

import sqlalchemy as sa
from sqlalchemy.orm import Session

from quorate import task
from quorate.sqlalchemy import Outbox

engine = sa.create_engine(os.environ["SHOP_DATABASE"])
metadata = sa.MetaData()
orders = sa.Table(
    "orders",
    metadata,
    sa.Column("number", sa.Integer, primary_key=True),
    sa.Column("task_id", sa.String(36)),
)
outbox = Outbox(engine, metadata)
chance = random.Random()


@task("confirm")
def confirm(number: int) -> None:
    """Do nothing: the test only looks at which tasks exist."""


def die(moment):
    os.write(1, f"died {moment}\n".encode())
    os.kill(os.getpid(), signal.SIGKILL)


@sa.event.listens_for(engine, "before_cursor_execute")
def _note_deletion(connection, _cursor, statement, *_others):
    connection.info["deletes"] = statement.startswith("DELETE")


# One chance for each transaction, because in MySQL each row has its own statement.
@sa.event.listens_for(engine, "commit")
def _die_between_submission_and_deletion(connection):
    if connection.info.pop("deletes", False) and chance.random() < 0.1:
        die("before a deletion")


def take_order(number, last_moment):
    """Make one transaction. *last_moment* says when to die, if at all."""
    with Session(engine) as session:
        # The driver of SQLite begins a transaction only at the first write, not at a savepoint.
        session.execute(orders.insert(), {"number": number})
        savepoint = session.begin_nested()
        task_id = outbox.add(session, confirm.submission(number))
        session.execute(orders.update().where(orders.c.number == number), {"task_id": task_id})
        if number % 6 == 0:
            savepoint.rollback()
        if last_moment == "before a commit":
            die(last_moment)
        if number % 6 == 3:
            session.rollback()
        else:
            session.commit()
    if last_moment == "after a commit":
        die(last_moment)


def main(first, last, moment):
    for number in range(first, last + 1):
        os.write(1, f"{number}\n".encode())
        take_order(number, moment if number == last else None)
        time.sleep(chance.random() * 0.004)  # So that the relay gets its turn with SQLite.


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3])
