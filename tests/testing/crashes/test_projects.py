"""All of a project's code has points, and no other code has. Cleanup after a crash is reported."""

import re

import pytest

from tests.testing.crashes.running import place_of, run_pytest, write_files

pytestmark = pytest.mark.long

LIBRARIES = ".venv/lib/site-packages"
FILES = {
    "pytest.ini": f"[pytest]\npythonpath = . {LIBRARIES} .venv/src\nfilterwarnings = error",
    ".venv/pyvenv.cfg": "",
    ".venv/src/editable.py": "def call():\n    return 1\n",
    f"{LIBRARIES}/tracing.py": """
def traced(function):
    def wrapper():
        spans = []
        return function(), spans
    return wrapper

class Lease:
    def __enter__(self):
        pass

    def __exit__(self, *raised):
        pass

def export(path):
    path.write_text("a")
""",
    f"{LIBRARIES}/installed/__init__.py": "",
    f"{LIBRARIES}/installed/jobs.py": """
from installed.work import steps
from quorate import task

@task
def job():
    steps.run()
""",
    f"{LIBRARIES}/installed/work/__init__.py": "",
    f"{LIBRARIES}/installed/work/steps.py": "def run():\n    return 1\n",
    "shop/__init__.py": "",
    "shop/migrations/first.py": "def call():\n    return 1\n",
    "shop/tests/factories.py": "def call():\n    return 1\n",
    "shop/fakes.py": """
charges, keys, paid, cache = [], set(), set(), set()

def charge(key=None):
    if key is None or key not in keys:
        charges.append(13)
        keys.add(key)
""",
    "payments.py": """
from shop import fakes

class Order:
    def pay(self, key):
        if not fakes.paid:
            fakes.charge(key)
            fakes.paid.add(13)  # Method.
""",
    "shop/late.py": """
from shop import fakes

def limit():
    return 5

LIMIT = limit()

def settle():
    if not fakes.paid:
        fakes.charge()
        fakes.paid.add(13)  # Imported late.
""",
    "shop/events.py": """
from shop import fakes

listeners = {"shop": {"orders": {"placed": [[]]}}}

@listeners["shop"]["orders"]["placed"][0].append
def _():
    if not fakes.paid:
        fakes.charge()
        fakes.paid.add(13)  # Listener.
""",
    "shop/locks.py": """
from contextlib import contextmanager

from shop.fakes import cache

def add():
    is_free = not cache
    cache.add("lock")
    return is_free

class Lock:
    def __enter__(self):
        return not cache and not cache.add("lock")

    def __exit__(self, *raised):
        cache.clear()  # Exit.

@contextmanager
def locked():
    try:
        yield add()
    finally:
        cache.clear()  # Generator.
""",
    "shop/values.py": """
import logging

import pydantic

class Receipt(pydantic.BaseModel):
    number: int

    @pydantic.field_validator("number")
    @classmethod
    def check(cls, number):
        return number

    @pydantic.field_serializer("number")
    def write(self, number) -> int:
        return number

    def __del__(self):
        logging.getLogger("shop").name

class Declined(Exception):
    def __str__(self):
        return "declined"

def keep(record):
    return True

class Format(logging.Formatter):
    def format(self, record):
        return super().format(record)
""",
    "shop/rounds.py": """
from shop.fakes import charges

def as_list():
    return charges or [charges.append(n) for n in range(3)]  # List.

def as_dict():
    return charges or {n: charges.append(n) for n in range(3)}  # Dict.

def as_filter():
    return charges or {n for n in range(3) if charges.append(n)}  # Filter.

def as_generator():
    return charges or any(charges.append(n) for _ in "a" for n in range(3))  # Lazy.

def right():
    missing = [n for n in range(3) if n not in charges]
    [charges.append(n) for n in missing]

def save(*receipts, receipt=None):
    charges.append("saved")

def as_argument():
    if "saved" not in charges:
        save(str(charges.append(0)))  # Argument.

def as_keyword():
    if "saved" not in charges:
        save(receipt=charges.append(0))  # Keyword.

def as_starred():
    if "saved" not in charges:
        save(*[charges.append(0)])  # Starred.

def as_chain():
    if "saved" not in charges:
        {None: charges}.get(charges.append(0)).append("saved")  # Chain.

def as_operands():
    if "saved" not in charges:
        charges.append(0) or save()  # Operands.

def as_condition():
    if "saved" not in charges:
        None if charges.append(0) else save()  # Condition.

def as_tuple():
    if "saved" not in charges:
        return charges.append(0), save()  # Tuple.

def as_item():
    if len(charges) < 2:
        charges[9:] = ["saved", charges.append(0)]  # Item.

def as_class():
    Charge = charges.append
    if "saved" not in charges:
        save(Charge(0))  # Class.

def backwards():
    for n in range(0 if charges else 3):
        number = n
        charges.append(number)
""",
    "shop/files.py": """
import os
import shutil

import tracing

def write(path):
    path.write_text("a")  # Text.
    size = (
        path.write_bytes(b"a")  # Bytes.
    )
    shutil.copy(path, f"{path}.copy")  # Copy.
    with open(f"{path}.new", "w") as file:  # Open.
        os.replace(file.name, path)
    with path.open(mode="ab"):  # Append.
        pass
    with open(path), path.open("rb"):
        size = {"w": size}.copy()
    tracing.export(path)  # Export.
    if not size:
        path.write_text("never")
""",
    "shop/tasks.py": """
import importlib
import sqlite3
import threading
from contextlib import closing
from pathlib import Path

import editable
import tracing
from payments import Order
from quorate import Context, StepFailed, task
from shop import events, fakes, files, locks, rounds
from shop.migrations import first
from shop.tests import factories
from shop.values import Declined, Receipt

@task
def thin(key: str | None):
    Order().pay(key)

@task
def lazy():
    importlib.import_module("shop.late").settle()

@task
def announce():
    events.listeners["shop"]["orders"]["placed"][0][0]()

@task("wrapped")
@tracing.traced
def wrapped():
    return editable.call() + first.call() + factories.call()

@task
def with_finally():
    if not fakes.cache and not fakes.cache.add("lock"):
        try:
            fakes.charge("key")
        finally:
            fakes.cache.clear()  # Finally.

@task
def with_except():
    if not fakes.cache:
        try:
            fakes.cache.add("lock")
            fakes.charge("key")
        except BaseException:
            fakes.cache.clear()  # Except.
            raise

@task
def with_exit():
    with locks.Lock() as is_mine:
        is_mine and fakes.charge("key")

@task
def with_generator():
    with locks.locked() as is_mine:
        is_mine and fakes.charge("key")

@task
def with_library():
    guard = tracing.Lease()
    with threading.Lock(), open(__file__), locks.Lock():
        with guard:  # Library.
            fakes.charge("key")

@task
def with_lambda():
    fakes.charge("key")
    (lambda: fakes.charge("key"))()
    (lambda: fakes.charge(fakes.keys.copy().pop()))()  # Lambda.

@task
def fragile():
    fakes.cache.remove("once")

@task
def fill(name: str):
    getattr(rounds, name)()

@task
def write(path: Path):
    files.write(path)

@task
def chatty(context: Context):
    context.log.info("hello")

@task
def count(path: str):
    with closing(sqlite3.connect(path, timeout=0)) as database, database:
        try:
            if not database.execute("SELECT * FROM rows").fetchall():
                database.execute("INSERT INTO rows VALUES (1)")
                database.execute("INSERT INTO rows VALUES (2)")
        finally:
            fakes.cache.clear()

@task
def issue(receipt: Receipt) -> Receipt:
    return receipt

def draft() -> Receipt:
    return Receipt(number=7)

@task
async def flow(context: Context) -> Receipt:
    receipt = await context.step("draft", draft)
    context.log.warning("drafted")
    return await context.step("issue", issue, receipt)

def decline():
    raise Declined

@task
def plain_flow(context: Context) -> Receipt:
    receipt = context.step("draft", draft).result()
    try:
        context.step("pay", decline).using(max_attempts=1).result()
    except StepFailed:
        context.log.warning("declined")
    return context.step("issue", issue, receipt).result()

@task(max_attempts=1)
def broken():
    raise OSError("no mail server")
""",
    "test_shop.py": """
import logging
import sqlite3
from contextlib import closing

import pytest
from installed.jobs import job
from shop import fakes, tasks, values

crashes = pytest.mark.quorate_crashes
LOCKS = pytest.mark.parametrize("name", ["finally", "except", "exit", "generator"])

@pytest.fixture
def run(quorate_cluster):
    for collection in (fakes.charges, fakes.keys, fakes.paid, fakes.cache):
        collection.clear()

    def run(handler, *arguments):
        quorate_cluster.serve(handler)
        handler.submit(*arguments)
        quorate_cluster.run_until_idle()
        return fakes.charges

    return run

@crashes(exclude=["shop.fakes"])
@pytest.mark.parametrize("key", [None, "key"])
def test_thin(run, key):
    assert run(tasks.thin, key) == [13]

@crashes
def test_fake(run):
    assert run(tasks.thin, "key") == [13]

@crashes(exclude=[fakes])
@pytest.mark.parametrize("name", ["lazy", "announce"])
def test_hidden(run, name):
    assert run(getattr(tasks, name)) == [13]

@crashes
def test_wrapped(run):
    run(tasks.wrapped)

@crashes
def test_installed(run):
    run(job)

@crashes(modules=["installed"])
def test_package(run, quorate_cluster):
    quorate_cluster.serve(job, tasks.thin)
    job.submit().result()

@crashes
def test_library_task(run, quorate_cluster):
    quorate_cluster.serve(job, tasks.thin)
    job.submit().result()

@crashes(exclude=["shop.fake"])
def test_typo(run):
    run(job)

@crashes(exclude=fakes, skip_cleanup=False)
@LOCKS
def test_cleanup(run, name):
    assert run(getattr(tasks, f"with_{name}")) == [13]

@crashes(exclude=fakes)
@LOCKS
def test_skipped(run, name):
    assert run(getattr(tasks, f"with_{name}")) == [13]

@crashes
def test_rollback(run, tmp_path):
    with closing(sqlite3.connect(tmp_path / "db")) as database:
        database.execute("CREATE TABLE rows (number)")
        run(tasks.count, str(tmp_path / "db"))
        assert database.execute("SELECT * FROM rows").fetchall() == [(1,), (2,)]

@crashes
@pytest.mark.parametrize("name", ["flow", "plain_flow"])
def test_callbacks(quorate_cluster, caplog, monkeypatch, name):
    caplog.set_level(logging.INFO)
    caplog.handler.addFilter(values.keep)
    monkeypatch.setattr(caplog.handler, "formatter", values.Format())
    quorate_cluster.serve(tasks.flow, tasks.plain_flow, tasks.issue)
    handle = getattr(tasks, name).submit()
    quorate_cluster.run_until_idle(timeout=20)
    assert handle.result().number == 7

@crashes(exclude=fakes)
def test_logged(quorate_cluster, caplog, monkeypatch):
    caplog.set_level(logging.INFO)
    monkeypatch.setattr(caplog.handler, "formatter", values.Format())
    monkeypatch.setattr(logging.getLogger("quorate.worker.executor"), "filters", [values.keep])
    quorate_cluster.serve(tasks.chatty)
    tasks.chatty.submit()
    quorate_cluster.run_until_idle(timeout=20)

@crashes(exclude=fakes)
def test_library_lock(run):
    run(tasks.with_library)

@crashes(exclude=fakes)
@pytest.mark.parametrize("name", "as_list as_dict as_filter as_generator right backwards".split())
def test_rounds(run, name):
    assert run(tasks.fill, name) == [0, 1, 2]

@crashes(exclude=fakes)
@pytest.mark.parametrize(
    "name", "argument keyword starred chain operands condition tuple item class".split()
)
def test_arguments(run, name):
    assert run(tasks.fill, f"as_{name}").count(0) == 1

@crashes(exclude=fakes)
def test_lambda(run):
    run(tasks.with_lambda)

@crashes(exclude=fakes)
def test_fragile(run):
    fakes.cache.add("once")
    run(tasks.fragile)

@crashes
def test_files(run, tmp_path):
    run(tasks.write, tmp_path / "file")

@crashes
def test_hidden_error(quorate_cluster):
    quorate_cluster.serve(tasks.broken)
    tasks.broken.submit()
    quorate_cluster.advance(1)
""",
}
LOCKS = [
    ("finally", "Finally"),
    ("except", "Except"),
    ("exit", "Exit"),
    ("generator", "Generator"),
]


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    directory = tmp_path_factory.mktemp("project")
    write_files(directory, FILES)
    return directory


@pytest.fixture(scope="module")
def results(project):
    return run_pytest(project, "test_shop.py")


@pytest.mark.parametrize(
    ("test", "comment"),
    [
        ("thin[None]", "Method"),
        ("hidden[lazy]", "Imported late"),
        ("hidden[announce]", "Listener"),
    ],
)
def test_a_thin_task_fails_at_the_line_of_its_service(results, test, comment):
    assert f"before {place_of(FILES, comment)}\n" in results.errors[f"test_shop.test_{test}"]


@pytest.mark.long
def test_one_crash_in_a_module_that_the_run_imports_can_be_repeated(project):
    point = place_of(FILES, "Imported late")

    errors, _ = run_pytest(project, "test_shop.py::test_hidden[lazy]", f"--quorate-crash={point}")

    assert "assert [13, 13] == [13]" in errors["test_shop.test_hidden[lazy]"]


def test_a_module_of_fakes_has_points_unless_it_is_excluded(results):
    assert "before shop/fakes.py:" in results.errors["test_shop.test_fake"]
    assert results.errors["test_shop.test_thin[key]"] is None


@pytest.mark.parametrize(
    ("test", "summary"),
    [
        ("hidden[lazy]", "6 crashes in shop/late.py, shop/tasks.py; it fails at 1"),
        ("logged", "2 crashes in shop/tasks.py"),
        ("wrapped", "5 crashes in shop/tasks.py"),
        ("installed", "3 crashes in installed/jobs.py, installed/work/steps.py"),
        ("package", "3 crashes in installed/jobs.py, installed/work/steps.py"),
        ("library_task", "2 crashes in installed/jobs.py"),
    ],
)
def test_only_the_project_has_points(results, test, summary):
    assert results.summary(f"test_{test}") == summary


def test_an_excluded_module_must_exist(results):
    assert "there is no module 'shop.fake'" in results.errors["test_shop.test_typo"]


@pytest.mark.parametrize(("name", "comment"), LOCKS)
def test_the_summary_names_the_cleanup_that_a_kill_would_skip(results, name, comment):
    summary = results.summary(f"test_cleanup[{name}]")

    assert f"would skip it: {place_of(FILES, comment)}" in summary


@pytest.mark.parametrize("name", dict(LOCKS))
def test_a_lock_stays_if_the_cleanup_is_skipped(results, name):
    assert "assert [] == [13]" in results.errors[f"test_shop.test_skipped[{name}]"]
    assert "this cleanup did not run: shop/" in results.errors[f"test_shop.test_skipped[{name}]"]
    assert "\n" not in results.summary(f"test_skipped[{name}]")


def test_the_summary_names_only_the_blocks_whose_exit_a_kill_would_skip(results):
    assert results.summary("test_library_lock").endswith(f"holds: {place_of(FILES, 'Library')}")
    assert "\n" not in results.summary("test_rollback")


def test_the_summary_names_a_lambda_with_several_calls(results):
    assert results.summary("test_lambda").endswith(f"`def`: {place_of(FILES, 'Lambda')}")


def test_no_frame_of_quorate_comes_before_the_explanation(project):
    _, output = run_pytest(project, "test_shop.py::test_fragile")

    before, explanation, _ = output.partition("the worker died")
    assert explanation
    assert 'fakes.cache.remove("once")' in before
    assert not re.search(r"quorate/\S+\.py:\d", before), output


@pytest.mark.parametrize(
    ("name", "comment"),
    [("list", "List"), ("dict", "Dict"), ("filter", "Filter"), ("generator", "Lazy")],
)
def test_a_crash_comes_between_the_rounds_of_a_comprehension(results, name, comment):
    error = results.errors[f"test_shop.test_rounds[as_{name}]"]

    assert f"before a round of the comprehension at {place_of(FILES, comment)} " in error


@pytest.mark.parametrize(
    "comment",
    ["Argument", "Keyword", "Starred", "Chain", "Operands", "Condition", "Tuple", "Item", "Class"],
)
def test_a_crash_comes_between_two_calls_of_one_statement(results, comment):
    error = results.errors[f"test_shop.test_arguments[{comment.lower()}]"]

    assert f"` in {place_of(FILES, comment)}\n" in error
    assert "just after the call of `" in error


def test_only_a_comprehension_that_calls_something_has_points(results):
    assert results.errors["test_shop.test_rounds[right]"] is None
    # Three statements, three rounds, and the end of the task.
    assert results.summary("test_rounds[right]") == "7 crashes in shop/rounds.py, shop/tasks.py"


def test_an_excerpt_says_that_it_goes_back_to_an_earlier_line(results):
    error = results.errors["test_shop.test_rounds[backwards]"]

    assert "charges.append(number)\n        and from there back to\n >" in error


def test_the_summary_names_the_writes_that_a_kill_could_cut_short(results):
    places = [
        place_of(FILES, each) for each in ("Text", "Bytes", "Copy", "Open", "Append", "Export")
    ]
    numbers = ",".join(place.partition(":")[2] for place in places)

    assert results.errors["test_shop.test_files"] is None
    assert results.summary("test_files").endswith(f"incomplete: shop/files.py:{numbers}")


def test_a_transaction_rolls_back_although_the_cleanup_is_skipped(results):
    assert results.errors["test_shop.test_rollback"] is None


@pytest.mark.parametrize("name", ["flow", "plain_flow"])
def test_the_worker_survives_a_crash_in_code_that_it_calls_itself(results, name):
    assert results.errors[f"test_shop.test_callbacks[{name}]"] is None, results.output
    assert "shop/values.py" in results.summary(f"test_callbacks[{name}]")


def test_the_summary_names_an_error_that_the_test_has_not_seen(results):
    assert "a task fails: OSError('no mail server')" in results.summary("test_hidden_error")
