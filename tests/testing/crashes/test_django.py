"""Crash tests of a Django project on PostgreSQL, with pytest-django. A real kill agrees."""

import asyncio
import os
import signal
import sys
from importlib.util import find_spec

import pytest

from benchmarks.postgres import postgres, programs
from quorate import Client
from tests.ports import next_port
from tests.testing.crashes.running import place_of, run_pytest, write_files
from tests.waiting import wait_until
from tests.worker.short_leases import ShortLeaseNode

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(find_spec("pytest_django") is None, reason="pytest-django is not installed"),
]

FILES = {
    "pytest.ini": "[pytest]\nDJANGO_SETTINGS_MODULE = settings\npythonpath = .",
    "settings.py": """
import os

import django

SECRET_KEY = "not-secret"
INSTALLED_APPS = ["quorate.django", "shop", *["django_tasks"] * (django.VERSION < (6, 0))]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3"}}
if port := os.environ.get("SHOP_PORT"):
    server = {"HOST": "127.0.0.1", "PORT": port, "USER": "test", "NAME": "postgres"}
    DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", **server}}
FILES = "django.core.cache.backends.filebased.FileBasedCache"
CACHES = {"default": {"BACKEND": FILES, "LOCATION": "cache"}}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
TASKS = {"default": {"BACKEND": "quorate.django.QuorateBackend", "OPTIONS": {"outbox": True}}}
""",
    "provider.py": """
from pathlib import Path

FILE = Path("effects")

def send(key=None):
    if key is None or key not in FILE.read_text().split():
        FILE.write_text(f"{FILE.read_text()} {key}")

def count():
    return len(FILE.read_text().split())
""",
    "shop/__init__.py": "",
    "shop/models.py": """
from django.db import models

import provider

class Order(models.Model):
    is_done = models.BooleanField(default=False)
    invoice = models.FileField()

    def pay(self, key):
        if not self.is_done:
            provider.send(key)
            self.is_done = True  # Paid.
            self.save()
""",
    "shop/services.py": """
from django.core.cache import cache
from django.core.files.base import ContentFile
from django.db import transaction

import provider
from shop.models import Order

def notify(then):
    with transaction.atomic():  # Notified.
        if Order.objects.filter(is_done=False).update(is_done=True):
            then()

def export():
    if cache.add("lock", True):
        try:
            provider.send("export")  # Locked.
        finally:
            cache.delete("lock")  # Unlocked.

def export_later():
    if not cache.add("lock", True, 16):
        raise RuntimeError("an export is running")
    try:
        provider.send("export")
    finally:
        cache.delete("lock")

def attach(replaces):
    order = Order.objects.get()
    if not order.invoice:
        if replaces:
            order.invoice.storage.delete("invoice.pdf")
        order.invoice.save("invoice.pdf", ContentFile(b"13"))  # Attached.

def export_row():
    with transaction.atomic():
        Order.objects.select_for_update().get()
        provider.send("export")  # Row is locked.
""",
    "shop/tasks.py": """
import django
from django.db import transaction

import provider
from shop import services
from shop.models import Order

if django.VERSION < (6, 0):
    from django_tasks import task
else:
    from django.tasks import task

@task
def pay():
    Order.objects.get().pay(None)

@task
def pay_with_key():
    Order.objects.get().pay("order")

def mail_after_commit():
    transaction.on_commit(lambda: provider.send("mail"))

@task
def notify():
    services.notify(mail_after_commit)

@task
def mail():
    provider.send("mail")

@task
def notify_by_outbox():
    services.notify(mail.enqueue)

@task
def export():
    services.export()

@task
def export_later():
    services.export_later()

@task
def attach(replaces):
    services.attach(replaces)

@task
def export_row():
    services.export_row()

@task
@transaction.atomic
def decorated():
    Order.objects.select_for_update().get().pay("order")

@task
@transaction.atomic
def decorated_notify():
    if Order.objects.filter(is_done=False).update(is_done=True):
        transaction.on_commit(lambda: provider.send("mail"))  # Decorated.
""",
    "start.py": """
from django.core.cache import cache

import provider
from shop import tasks
from shop.models import Order

def start(name):
    provider.FILE.write_text("")
    cache.clear()
    Order.objects.all().delete()
    Order.objects.create()
    getattr(tasks, name).enqueue()
""",
    "test_shop.py": """
import pytest

import provider
from quorate.django.handlers import project_handlers
from shop import tasks
from shop.models import Order
from start import start

NAMES = "pay pay_with_key notify notify_by_outbox export export_row decorated decorated_notify"

def check(cluster, name):
    cluster.serve(*project_handlers(tasks.pay.get_backend()))
    start(name)
    cluster.run_until_idle()
    assert provider.count() == 1

@pytest.mark.quorate_crashes(exclude=["provider"])
@pytest.mark.parametrize("name", [*NAMES.split(), "export_later"])
def test_once(transactional_db, quorate_cluster, name):
    check(quorate_cluster, name)

@pytest.mark.quorate_crashes(exclude=["provider"], skip_cleanup=False)
def test_cleanup(transactional_db, quorate_cluster):
    check(quorate_cluster, "export")

@pytest.mark.quorate_crashes
@pytest.mark.parametrize("replaces", [False, True])
def test_file(transactional_db, quorate_cluster, settings, tmp_path, replaces):
    settings.MEDIA_ROOT = tmp_path
    quorate_cluster.serve(*project_handlers(tasks.pay.get_backend()))
    Order.objects.create()
    tasks.attach.enqueue(replaces)
    quorate_cluster.run_until_idle()
    assert len(list(tmp_path.iterdir())) == 1

def test_plain_db(db, quorate_cluster):
    check(quorate_cluster, "pay")

@pytest.mark.quorate_crashes
def test_crashes_db(db, quorate_cluster):
    check(quorate_cluster, "pay")
""",
    # A real worker that gets SIGKILL at a point. It shares no code with crash tests.
    "worker.py": """
import os
import signal
import sys
import threading

import django
from django.core.management import call_command

def trace(frame, event, _argument):
    code = frame.f_code
    is_line = event == "line" and point == f"{os.path.relpath(code.co_filename)}:{frame.f_lineno}"
    is_committed = event == "return" and code.co_name == "_commit" and ":committed" in point
    if is_line or (is_committed and is_called_by_shop(frame)):
        os.kill(os.getpid(), signal.SIGKILL)
    return trace if "/shop/" in code.co_filename or code.co_name == "_commit" else None

def is_called_by_shop(frame):
    return frame and ("/shop/" in frame.f_code.co_filename or is_called_by_shop(frame.f_back))

django.setup()
if len(sys.argv) > 1:
    name, point = sys.argv[1:]
    call_command("migrate", run_syncdb=True, verbosity=0)
    __import__("start").start(name)
    threading.settrace(trace)
call_command("quorate_worker")
""",
}
# The task, the point that breaks it or would break its twin, and how often it then has its effect.
CASES = [
    ("pay", place_of(FILES, "Paid"), 2),
    ("pay_with_key", place_of(FILES, "Paid"), 1),
    ("notify", f"{place_of(FILES, 'Notified')}:committed", 0),
    ("notify_by_outbox", f"{place_of(FILES, 'Notified')}:committed", 1),
    ("export", place_of(FILES, "Locked"), 0),
    ("export_row", place_of(FILES, "Row is locked"), 1),
]


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    directory = tmp_path_factory.mktemp("project")
    write_files(directory, FILES)
    return directory


@pytest.fixture(scope="module")
def port():
    if programs() is None:
        pytest.skip("PostgreSQL is not installed")
    with postgres(port := next_port(), "--fsync=off"):
        yield str(port)


@pytest.fixture(scope="module")
def results(project, port):
    return run_pytest(project, plugins=["pytest_django.plugin"], SHOP_PORT=port)


@pytest.mark.parametrize(
    ("name", "point", "effects"),
    [
        *CASES,
        ("decorated", None, 1),
        ("export_later", None, 1),
        ("decorated_notify", f"{place_of(FILES, 'Decorated')}:committed", 0),
    ],
)
def test_a_wrong_task_fails_at_its_point_and_a_right_one_passes(results, name, point, effects):
    error = results.errors[f"test_shop.test_once[{name}]"]

    if effects == 1:
        assert error is None, results.output
    else:
        assert f"assert {effects} == 1" in error
        assert f"[{name}]' --quorate-crash={point}\n" in results.output


def test_the_outbox_submits_after_a_crash_with_a_database_in_memory_too(project):
    errors, output = run_pytest(project, "-k", "outbox", plugins=["pytest_django.plugin"])

    assert errors == {"test_shop.test_once[notify_by_outbox]": None}, output


def test_a_crash_comes_between_the_file_and_the_row_of_a_file_field(results):
    error = results.errors["test_shop.test_file[False]"]

    assert f"has stored a file, in {place_of(FILES, 'Attached')}\n" in error
    assert results.errors["test_shop.test_file[True]"] is None


def test_the_wrapper_of_atomic_has_no_points(results):
    assert results.summary("test_once[decorated]") == "10 crashes in shop/models.py, shop/tasks.py"


def test_the_summary_names_the_line_that_frees_the_lock(results):
    assert results.errors["test_shop.test_cleanup"] is None
    assert f"skip it: {place_of(FILES, 'Unlocked')}\n" in results.summary("test_cleanup") + "\n"


@pytest.mark.parametrize("database", ["postgresql", "sqlite"])
def test_a_test_inside_a_transaction_is_told_what_it_needs(project, request, database):
    if database == "sqlite":
        found = run_pytest(project, "-k", "_db", plugins=["pytest_django.plugin"])
    else:
        found = request.getfixturevalue("results")

    for name in ("plain_db", "crashes_db"):
        assert "django_db(transaction=True)" in found.errors[f"test_shop.test_{name}"]


@pytest.fixture
def url():
    with ShortLeaseNode(1.5) as node:
        yield node.url


@pytest.mark.faults
@pytest.mark.parametrize(("name", "point", "effects"), CASES)
async def test_a_real_kill_has_the_same_effects(project, port, url, name, point, effects):
    variables = {"QUORATE_URL": url, "SHOP_PORT": port, "DJANGO_SETTINGS_MODULE": "settings"}

    async def start(*arguments):
        command = (sys.executable, "worker.py", *arguments)
        return await asyncio.create_subprocess_exec(
            *command, cwd=project, env=os.environ | variables
        )

    async def have_all_completed():
        statuses = [task["status"] async for task in client.tasks()]
        return statuses == ["completed"] * (1 + (name == "notify_by_outbox"))

    worker = await start(name, point)
    try:
        assert await asyncio.wait_for(worker.wait(), 60) == -signal.SIGKILL
        worker = await start()
        async with Client(url) as client:
            await wait_until(have_all_completed)
    finally:
        if worker.returncode is None:
            worker.kill()
        await worker.wait()

    assert len((project / "effects").read_text().split()) == effects
