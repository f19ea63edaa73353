"""Which modules a worker searches for resources, middleware and outboxes."""

from __future__ import annotations

import importlib
import logging
import sys

import pytest

from quorate.worker.loading.handlers import load_handlers, surroundings_in

TASKS = """
from quorate import task

@task("ping")
def ping(): ...
"""
HOLDER = """
from quorate import middleware, resource, task

value = 1

@resource
def pool():
    yield "pool"

@middleware
def around(context):
    yield

@task("other")
def other(): ...
"""
DATABASE = """
import sqlalchemy as sa
from quorate.sqlalchemy import Outbox

engine, metadata = sa.create_engine("sqlite:///{directory}/db"), sa.MetaData()
outbox = Outbox(engine, metadata)
metadata.create_all(engine)
"""


@pytest.fixture
def write(tmp_path, monkeypatch):
    """Write files, of which those in `site-packages` count as installed."""

    def write(files):
        for name, source in files.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(source)
        for directory in (tmp_path, tmp_path / "site-packages"):
            monkeypatch.syspath_prepend(directory)

    yield write
    for name in list(sys.modules):
        if name.partition(".")[0] in {"store", "beside", "library", "test_other"}:
            del sys.modules[name]


def modules_found(name="store.tasks"):
    handlers = load_handlers([name])
    found = surroundings_in([name], handlers.values())
    assert list(handlers) == ["ping"]
    modules = [each.__quorate_resource__().function.__module__ for each in found.resources]
    assert modules == [each.function.__module__ for each in found.middleware]
    return modules


@pytest.mark.parametrize("place", ["", "site-packages/"])
@pytest.mark.parametrize(
    "statement",
    [
        "from store import db",
        "import store.db",
        "from store.db import value",
        "from . import db as renamed",
        "from .views import value",
        "def create_app():\n    from store import db\ncreate_app()",
    ],
)
def test_any_import_of_a_module_of_the_package_counts(write, place, statement):
    files = {
        "__init__.py": "",
        "tasks.py": statement + TASKS,
        "db.py": HOLDER,
        "views.py": "from .db import value\nimport store.tasks",
    }
    write({f"{place}store/{name}": source for name, source in files.items()})

    assert modules_found() == ["store.db"]


def test_the_package_itself_and_modules_beside_it_count(write):
    write({"store/__init__.py": "import beside", "store/tasks.py": TASKS, "beside.py": HOLDER})

    assert modules_found() == ["beside"]


def test_libraries_other_tests_and_what_others_have_imported_do_not_count(write):
    imports = "import library, store, test_other, typing\nif typing.TYPE_CHECKING: import beside"
    holders = ("site-packages/library.py", "test_other.py", "beside.py", "store/db.py")
    write({"store/tasks.py": imports + TASKS, **dict.fromkeys(holders, HOLDER)})
    for name in ("beside", "store.db"):
        importlib.import_module(name)

    assert modules_found() == []


def test_a_worker_says_what_it_has_found(write, tmp_path, quorate_cluster, caplog):
    write(
        {
            "store/tasks.py": "from store import db\nimport beside" + TASKS,
            "store/db.py": DATABASE.format(directory=tmp_path),
            "beside.py": HOLDER,
        }
    )
    caplog.set_level(logging.INFO)

    quorate_cluster.serve(importlib.import_module("store.tasks"))

    (line,) = (each for each in caplog.messages if each.startswith("task types: "))
    assert line.startswith("task types: ping; resources: beside.pool (at first use); middleware: ")
    assert line.endswith(f"beside.around; outboxes: {sys.modules['store.db'].outbox!r}")
