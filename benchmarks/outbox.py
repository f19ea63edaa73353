"""Measure a transaction with the outbox against one without, on PostgreSQL and SQLite.

    python benchmarks/outbox.py
    python benchmarks/outbox.py --transactions 200 --turns 3

README.md in this directory explains each key of the output. The program prints JSON to stdout. Its
exit status is 0 if all targets are met, otherwise 1.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import statistics
import sys
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack

import sqlalchemy as sa
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from benchmarks.host import free_ports, scratch_directory
from benchmarks.postgres import postgres
from benchmarks.results import Result, Results, rounded, say
from quorate import BlockingClient, task
from quorate.client.outbox.relays import stop_relays
from quorate.node.local.cluster import LocalCluster, LocalSettings
from quorate.sqlalchemy import Outbox

RATIO_MAX = 1.5


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"

    id: Mapped[int] = mapped_column(primary_key=True)
    item: Mapped[str]


@task("benchmark.confirm")
def confirm(order_id: int) -> None:
    """No worker runs this: the benchmark ends when the tasks are submitted."""


def compare(database: str, urls: Sequence[str], transactions: int, turns: int) -> Result:
    """Make both kinds of transactions in turns, and return the median of the turns' ratios."""
    engine = sa.create_engine(database)
    with BlockingClient(urls) as client:
        outbox = Outbox(engine, Base.metadata, client=client)
        Base.metadata.create_all(engine)
        _milliseconds(engine, outbox, 20)  # Opens the connections, and fills the caches.
        plain, with_outbox = [], []
        for _ in range(turns):
            plain.append(_milliseconds(engine, None, transactions))
            with_outbox.append(_milliseconds(engine, outbox, transactions))
        stop_relays()
    engine.dispose()
    ratios = [one / other for one, other in zip(with_outbox, plain, strict=True)]
    details = {"without_ms": rounded(plain), "with_ms": rounded(with_outbox)}
    return Result(value=statistics.median(ratios), bar=RATIO_MAX, details=details)


def _milliseconds(engine: sa.Engine, outbox: Outbox | None, transactions: int) -> float:
    """The mean time of a transaction that saves one order. The relay works in the same process."""
    began = time.perf_counter()
    for _ in range(transactions):
        with Session(engine) as session, session.begin():
            order = Order(item="tea")
            session.add(order)
            session.flush()
            if outbox is not None:
                outbox.add(session, confirm.submission(order.id))
    seconds = time.perf_counter() - began
    while outbox is not None and _count_rows(engine, outbox):  # The next turn starts in peace.
        time.sleep(0.05)
    return seconds * 1_000 / transactions


def _count_rows(engine: sa.Engine, outbox: Outbox) -> int:
    with engine.connect() as connection:
        return connection.scalar(sa.select(sa.func.count()).select_from(outbox.table)) or 0


async def measure(transactions: int, turns: int) -> Results:
    """Start three nodes, and compare the transactions on each database."""
    http_port, raft_port, postgres_port = free_ports(3)
    results = {}
    async with AsyncExitStack() as stack:
        directory = await stack.enter_async_context(scratch_directory())
        settings = LocalSettings(
            data=directory, workers=0, http_port=http_port, raft_port=raft_port
        )
        cluster = await stack.enter_async_context(LocalCluster(settings))
        await cluster.start()
        await cluster.wait_ready()
        databases = {
            "postgresql": stack.enter_context(postgres(postgres_port)),
            "sqlite": f"sqlite:///{directory}/shop.sqlite3",
        }
        for name, database in databases.items():
            say(name)
            results[f"outbox_{name}_ratio"] = await asyncio.to_thread(
                compare, database, cluster.urls, transactions, turns
            )
    return results


def main() -> int:
    """Measure, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument(
        "--transactions", type=int, default=2_000, help="in each turn; default: %(default)s"
    )
    parser.add_argument("--turns", type=int, default=5, help="default: %(default)s")
    options = parser.parse_args()
    results = asyncio.run(measure(options.transactions, options.turns))
    shown = {key: result.report() for key, result in results.items()}
    print(json.dumps(shown))
    return 0 if all(result["met"] for result in shown.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
