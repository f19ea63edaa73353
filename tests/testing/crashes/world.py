"""The outside world of the handlers in `pairs.py`, in a file that outlives a killed worker."""

import os
import sqlite3
from contextlib import closing, contextmanager

DIRECTORY = "WORLD_DIRECTORY"


@contextmanager
def transaction():
    with closing(sqlite3.connect(f"{os.environ[DIRECTORY]}/shop.db", timeout=30)) as database:
        database.execute("PRAGMA synchronous = OFF")
        database.execute("CREATE TABLE IF NOT EXISTS effects (kind, key UNIQUE)")
        with database:
            yield database


def record(database, kind, key=None):
    database.execute("INSERT OR IGNORE INTO effects VALUES (?, ?)", (kind, key and kind + key))


def do(kind, key=None):
    """Have an effect, unless there was one of this kind with the same key."""
    with transaction() as database:
        record(database, kind, key)


def count(kind):
    with transaction() as database:
        return database.execute("SELECT count(*) FROM effects WHERE kind = ?", [kind]).fetchone()[0]


def undo(kind):
    with transaction() as database:
        database.execute("DELETE FROM effects WHERE kind = ?", [kind])
