"""Where the tasks of a project's tests and migrations go."""

import os
import subprocess
import sys

import pytest

from quorate import BlockingClient
from quorate.testing.cluster import MemoryCluster
from tests.testing.crashes.running import write_files

pytestmark = pytest.mark.long

FILES = {
    "settings.py": """
import json, os
import django

SECRET_KEY = "not-secret"
INSTALLED_APPS = ["quorate.django", "accounts", *["django_tasks"] * (django.VERSION < (6, 0))]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}}
OPTIONS = {name: os.environ[name] for name in ("url", "test_url") if name in os.environ}
TASKS = {"default": {"BACKEND": "quorate.django.QuorateBackend", "OPTIONS": OPTIONS}}
""",
    "accounts/__init__.py": "",
    "accounts/models.py": """
from django.db.models.signals import post_migrate

from accounts.tasks import greet

def seed(sender, **_):
    if sender.label == "accounts":
        greet.enqueue("post_migrate")

post_migrate.connect(seed)
""",
    "accounts/tasks.py": """
import os

from quorate.django import options
from quorate.django.interface import Task

task = __import__(Task.__module__.rpartition(".")[0], fromlist=["task"]).task

@task
def greet(name): ...

@options(process=True)
@task
def locate():
    return os.getpid()
""",
    "accounts/migrations/__init__.py": "",
    "accounts/migrations/0001_initial.py": """
from django.db import migrations

from accounts.tasks import greet

class Migration(migrations.Migration):
    operations = [migrations.RunPython(lambda *_: greet.using(key=1).enqueue("migration"))]
""",
    "test_accounts.py": """
import os
from django.core.exceptions import ImproperlyConfigured
from django.db import transaction
from django.test import SimpleTestCase, TestCase, TransactionTestCase

from accounts.tasks import greet, locate
from quorate import BlockingClient, task
from quorate.testing import MemoryCluster

own = task("own")(lambda args: None)

@task("own_process", process=True)
def own_process():
    return os.getpid()

class Cases:
    def enqueue(self):
        return greet.using(key=1).enqueue(type(self).__name__)

    def test_with_a_test_cluster(self):
        with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
            result = self.enqueue()
            assert [task["id"] for task in client.tasks()] == [result.id]
            assert [task.id for task in cluster.submitted(greet)] == [result.id]

    def test_without_one(self):
        if "test_url" in os.environ:
            self.enqueue()
            own.submit(["own"])
            return
        cancel = lambda: greet.get_backend().client.cancel("any")
        for call in (self.enqueue, cancel, lambda: own.submit({}), BlockingClient().queues):
            with self.assertRaisesRegex(ImproperlyConfigured, "quorate_cluster.*test_url"):
                call()

class TestSimple(Cases, SimpleTestCase):
    pass

class TestPlain(Cases, TestCase):
    pass

class TestCommits(Cases, TransactionTestCase):
    enqueue = transaction.atomic(Cases.enqueue)

    def test_no_task_gets_a_process_with_the_real_databases(self):
        with MemoryCluster() as cluster:
            cluster.serve(locate, own_process)
            result = locate.enqueue()
            assert own_process.submit().result(60) == os.getpid()
            cluster.run_until_idle()
            assert locate.get_result(result.id).return_value == os.getpid()
""",
}
RUNNERS = {
    "django": ["django", "test"],
    "pytest": ["pytest", "-ppytest_django.plugin", "-pno:cacheprovider"],
}


def run(directory, *arguments, **variables):
    write_files(directory, FILES)
    variables |= {"DJANGO_SETTINGS_MODULE": "settings", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", *arguments]
    subprocess.run(command, cwd=directory, env=os.environ | variables, check=True)


def names_in(cluster):
    with BlockingClient(cluster.url) as client:
        return sorted(task["data"]["args"][0] for task in client.tasks())


@pytest.mark.parametrize(
    ("runner", "setting"),
    [pytest.param("django", "url", marks=pytest.mark.slow), ("pytest", "QUORATE_URL")],
)
def test_no_task_reaches_the_real_cluster(tmp_path, runner, setting):
    with MemoryCluster() as real:
        run(tmp_path, *RUNNERS[runner], **{setting: real.url})

        assert names_in(real) == []


@pytest.mark.parametrize("runner", RUNNERS)
def test_the_cluster_for_tests_gets_the_tasks_of_tests_but_not_of_migrations(tmp_path, runner):
    with MemoryCluster() as real, MemoryCluster() as other:
        run(tmp_path, *RUNNERS[runner], url=real.url, QUORATE_URL=real.url, test_url=other.url)

        assert names_in(real) == []
        assert names_in(other) == ["TestCommits", "TestPlain", "TestSimple", *["own"] * 3]


def test_a_data_migration_enqueues_on_a_new_database(tmp_path):
    with MemoryCluster() as real:
        run(tmp_path, "django", "migrate", url=real.url)

        assert names_in(real) == ["migration", "post_migrate"]
