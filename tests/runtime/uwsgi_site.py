"""A site that submits a task while it loads, and another in each view. WAY says with what."""

import asyncio
import os
import threading

from quorate import BlockingClient, Client, Submission

QUEUE = os.environ["QUEUE"]


def after_others(submit):
    """A busy client submits from the caller's own thread."""
    return lambda: [submit(queue) for queue in [f"{QUEUE}-others"] * 12 + [QUEUE]][-1]


def blocking():
    client = BlockingClient()
    return after_others(lambda queue: client.submit("noop", queue=queue).id)


def on_a_loop():
    client = Client()

    async def submit():
        return (await client.submit("noop", queue=QUEUE)).id

    return lambda: asyncio.run(submit())


def celery():
    from celery import Celery  # noqa: PLC0415

    url = os.environ["QUORATE_URL"].replace("http", "quorate")
    app = Celery(broker=url, backend=url)
    return after_others(lambda queue: app.send_task("noop", queue=queue).id)


def outbox():
    import sqlalchemy as sa  # noqa: PLC0415

    from quorate.sqlalchemy import Outbox  # noqa: PLC0415

    engine = sa.create_engine("sqlite:///site.db?timeout=60", poolclass=sa.NullPool)
    box = Outbox(engine, metadata := sa.MetaData())
    metadata.create_all(engine)

    def submit():
        with engine.begin() as connection:
            return box.add(connection, Submission("noop", queue=QUEUE))

    return submit


submit = globals()[os.environ["WAY"]]()
first = submit()
assert threading.active_count() == 1, "a thread may hold the GIL when uWSGI forks"


def application(_environment, start_response):
    answer = f"{os.getpid()} {first} {submit()}"
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [answer.encode()]
