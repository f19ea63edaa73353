"""A module that pushes Flask's application context at import, as programs for RQ do."""

import contextvars
import sqlite3
import sys
from contextlib import closing
from importlib import import_module

import pytest

pytestmark = pytest.mark.slow

PROBES = """
from flask import current_app, g
from quorate import Context, task

def visit():
    g.visits = g.get("visits", 0) + 1
    return f"{current_app.name} {g.region} {g.visits}"

@task
def on_thread() -> str:
    return visit()

@task
async def on_loop() -> str:
    return visit()

@task(process=True)
def in_process() -> str:
    return visit()

@task
async def in_step(context: Context) -> str:
    return await context.step("visit", visit)
"""
PUSH = """
from flask import Flask, g
from quorate import task

app, teardowns = Flask("shop"), []
app.teardown_appcontext(teardowns.append)
app.app_context().push()
g.region = "eu"

@task(max_attempts=1)
def fail() -> None:
    raise KeyError("no")
"""
ORDERS = """
import threading
from flask import Flask
from flask_sqlalchemy import SQLAlchemy
from quorate import task

app = Flask("shop")
app.config["SQLALCHEMY_DATABASE_URI"] = "sqlite:///" + __file__ + ".db"
db = SQLAlchemy(app)
app.app_context().push()

class Order(db.Model):
    id = db.Column(db.Integer, primary_key=True)

db.create_all()
all_added = threading.Barrier(4)
first_committed, second_failed = threading.Event(), threading.Event()

@task(max_attempts=1)
def place(number: int) -> None:
    # In one session, 0 would commit the rows of all, and 1 would roll back the second row of 2.
    db.session.add(Order(id=number))
    all_added.wait(60)
    if number == 0:
        db.session.commit()
        first_committed.set()
    first_committed.wait(60)
    if number == 2:
        db.session.add(Order(id=20))
    all_added.wait(60)
    if number == 1:
        db.session.rollback()
        second_failed.set()
    second_failed.wait(60)
    if number % 2:
        raise ValueError("declined")
    db.session.commit()

both_added = threading.Barrier(2)
has_rolled_back = threading.Event()

def add(number: int) -> None:
    db.session.add(Order(id=number))
    both_added.wait(60)
    if number == 1:
        db.session.rollback()
        has_rolled_back.set()
    has_rolled_back.wait(60)
    db.session.commit()

@task
def place_two(context) -> None:
    context.all([context.step("add", add, number) for number in (1, 2)]).result()
"""


@pytest.fixture
def serve(tmp_path, monkeypatch, quorate_cluster):
    """Serve modules. What they push at import stays out of the test's own context."""
    pytest.importorskip("flask")
    monkeypatch.syspath_prepend(tmp_path)
    names = []

    def serve(slots=1, **sources):
        names.extend(sources)
        for name, source in sources.items():
            (tmp_path / f"{name}.py").write_text(source)
        contextvars.copy_context().run(quorate_cluster.serve, *sources, slots=slots)
        return import_module(names[0])

    yield serve
    for name in names:
        sys.modules.pop(name, None)


def test_four_tasks_at_once_commit_only_their_own_rows(serve):
    pytest.importorskip("flask_sqlalchemy")
    orders = serve(slots=4, flask_orders=ORDERS)

    handles = [orders.place.submit(number) for number in range(4)]
    statuses = [each.ended()["status"] for each in handles]

    with closing(sqlite3.connect(f"{orders.__file__}.db")) as database:
        assert database.execute('SELECT id FROM "order"').fetchall() == [(0,), (2,), (20,)]
    assert statuses == ["completed", "failed", "completed", "failed"]


def test_parallel_steps_have_their_own_sessions(serve):
    pytest.importorskip("flask_sqlalchemy")
    orders = serve(flask_orders=ORDERS)

    orders.place_two.submit().result()

    with closing(sqlite3.connect(f"{orders.__file__}.db")) as database:
        assert database.execute('SELECT id FROM "order"').fetchall() == [(2,)]


@pytest.mark.parametrize("is_one_module", [True, False], ids=["one module", "two modules"])
def test_each_run_starts_with_a_copy_of_the_first_g(serve, is_one_module):
    sources = {"flask_probes": PROBES, "flask_push": PUSH}
    probes = serve(**({"flask_probes": PUSH + PROBES} if is_one_module else sources))
    handlers = [probes.on_thread, probes.on_loop, probes.in_process, probes.in_step] * 2

    assert [each.submit().result() for each in handlers] == ["shop eu 1"] * 8


def test_the_teardown_gets_the_exception_of_the_run(serve):
    module = serve(flask_push=PUSH)

    module.fail.submit().ended()

    assert [type(each) for each in module.teardowns] == [KeyError]
