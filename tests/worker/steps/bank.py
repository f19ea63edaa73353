"""A bank in an SQLite file, which several processes share. It knows nothing about workflows.

It ignores a transfer whose idempotency key it has seen, but carries out a wrong one.
"""

from __future__ import annotations

import sqlite3
from collections import Counter, defaultdict
from contextlib import closing, contextmanager

_TABLES = """
PRAGMA journal_mode = WAL;
CREATE TABLE transfers (key PRIMARY KEY, saga, reference, source, target, cents, requests);
CREATE INDEX by_reference ON transfers (reference);
CREATE TABLE reversed (reference PRIMARY KEY);
"""


class Bank:
    def __init__(self, path):
        self._path = path

    def create(self):
        with closing(sqlite3.connect(self._path)) as database:
            database.executescript(_TABLES)

    def transfer(self, key, saga, reference, movement):
        """Carry out a *movement* (source, target, cents), unless its reversal has come first."""
        with self._transaction() as execute:
            if not execute("SELECT 1 FROM reversed WHERE reference = ?", [reference]).fetchall():
                _insert(execute, key, saga, reference, *movement)

    def reverse(self, key, reference):
        """Pay back one transfer with this reference, if there is one."""
        with self._transaction() as execute:
            execute("INSERT OR IGNORE INTO reversed VALUES (?)", [reference])
            query = "SELECT saga, target, source, cents FROM transfers WHERE reference = ? LIMIT 1"
            for saga, *movement in execute(query, [reference]).fetchall():
                _insert(execute, key, saga, None, *movement)

    def balances(self):
        """For each saga: what each account has gained by it, without the zeros."""
        sagas = defaultdict(Counter)
        with self._transaction() as execute:
            query = "SELECT saga, source, target, cents FROM transfers"
            for saga, source, target, cents in execute(query):
                sagas[saga].update({source: -cents, target: cents})
        return {
            saga: {account: cents for account, cents in gains.items() if cents}
            for saga, gains in sagas.items()
        }

    def counts(self):
        with self._transaction() as execute:
            [(made, asked)] = execute("SELECT count(*), sum(requests) FROM transfers")
        return {"transfers": made, "repeats that the bank ignored": asked - made}

    @contextmanager
    def _transaction(self):
        with closing(sqlite3.connect(self._path, timeout=60)) as database, database:
            database.execute("PRAGMA synchronous = OFF")
            database.execute("BEGIN IMMEDIATE")
            yield database.execute


def _insert(execute, *row):
    execute(
        "INSERT INTO transfers VALUES (?, ?, ?, ?, ?, ?, 1)"
        " ON CONFLICT (key) DO UPDATE SET requests = requests + 1",
        row,
    )
