"""The commands with which a project of Django checks and applies a new version of its code."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from django.db import connection, transaction
from django.db.models import Value
from django.db.models.functions import Replace
from shop import tasks
from shop.models import Order

from quorate import BlockingClient
from quorate.django.models import OutboxRow

pytestmark = pytest.mark.long

SETTINGS = """
from shop.settings import *
INSTALLED_APPS = [*INSTALLED_APPS, "kiosk"]
"""
TASKS = """
from django.dispatch import receiver
from quorate.django import current_context, options, schedule
from shop.models import Order
from shop.tasks import task
from quorate.django.interface import task_started

@receiver(task_started)
def record(**_):
    Order.objects.create(item="started")

def pay(cents: int) -> int:
    return cents

@task
def wrap(): ...

@task
def order(cents):
    context = current_context()
    context.step("wrap", wrap).result()
    paid = context.step("pay", pay, cents).result()
    context.signal("shipped").result()
    return paid

@schedule("0 8 * * *")
@task
def report(): ...
"""


class Project:
    def __init__(self, folder, variables):
        self._folder, self.variables = folder, variables
        (folder / "kiosk").mkdir()
        (folder / "kiosk" / "__init__.py").touch()
        (folder / "kiosk" / "settings.py").write_text(SETTINGS)
        self.write(TASKS)

    def write(self, source):
        (self._folder / "kiosk" / "tasks.py").write_text(source)

    def run(self, *arguments):
        command = [sys.executable, "-B", "-m", *arguments]
        options = {"cwd": self._folder, "env": self.variables, "stderr": subprocess.STDOUT}
        done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False, **options)
        return done.returncode, done.stdout


@pytest.fixture
def project(shop, database, tmp_path):
    own = {"SHOP_CLUSTER": shop.url, "SHOP_DATABASE": database, "QUORATE_URL": shop.url}
    own |= {"DJANGO_SETTINGS_MODULE": "kiosk.settings", "PYTHONPATH": str(Path(__file__).parent)}
    return Project(tmp_path, os.environ | own)


@pytest.fixture
def client(shop):
    with BlockingClient(shop.url) as client:
        yield client


def test_check_and_replay_try_new_code_on_a_waiting_workflow(project, client):
    waiting = client.submit("kiosk.tasks.order", {"args": [500]})
    project.run("django", "quorate_worker", "--burst")
    runs = Order.objects.count()

    unchanged = project.run("django", "quorate_check")
    replayed = project.run("django", "quorate_replay", waiting.id, "--dry-run")
    project.write(TASKS.replace("def order(", "def purchase("))
    renamed = project.run("django", "quorate_check", "--queue=default")
    mended = '@options(former_names=["kiosk.tasks.order"])\n@task\ndef purchase('
    project.write(TASKS.replace("@task\ndef order(", mended))

    assert (unchanged[0], " 1 workflow " in unchanged[1]) == (0, True), unchanged
    assert (replayed[0], "It would now wait for" in replayed[1]) == (0, True), replayed
    assert (renamed[0], "former_names" in renamed[1]) == (1, True), renamed
    assert project.run("django", "quorate_check")[0] == 0
    assert Order.objects.count() == runs


def test_check_judges_the_tasks_that_wait_in_the_outbox(project):
    with transaction.atomic():
        tasks.pack.enqueue("tea")
        connection.run_on_commit.clear()  # As if the process died right after the commit.
    OutboxRow.objects.update(submission=Replace("submission", Value(".pack"), Value(".gone")))

    status, output = project.run("django", "quorate_check")

    assert (status, "shop.tasks.gone: no_handler, 1 task" in output) == (1, True), output


def test_the_plain_command_names_the_one_for_django(project):
    status, output = project.run("quorate", "check", "kiosk.tasks")

    assert (status > 0, "use `manage.py` with" in output) == (True, True), output
    assert "Traceback" not in output


def test_a_schedule_has_the_projects_time_zone_and_moves_only_if_the_code_says_so(project, client):
    def apply(zone):
        project.variables["SHOP_TIME_ZONE"] = zone
        status, output = project.run("django", "quorate_apply")
        return status, client.schedule("kiosk.tasks.report")["timezone"], output

    assert apply("Asia/Tokyo")[:2] == (0, "Asia/Tokyo")
    status, zone, output = apply("Europe/Oslo")
    assert (status, zone, 'timezone="Asia/Tokyo" to keep' in output) == (1, "Asia/Tokyo", True)
    project.write(TASKS.replace('* * *"', '* * *", timezone="Europe/Oslo"'))
    assert apply("Europe/Oslo")[:2] == (0, "Europe/Oslo")


def test_a_worker_applies_a_schedule_and_keeps_its_time_zone(project, client):
    def work(zone):
        project.variables["SHOP_TIME_ZONE"] = zone
        status, output = project.run("django", "quorate_worker", "--burst")
        return status, client.schedule("kiosk.tasks.report")["timezone"], output

    assert work("Asia/Tokyo")[:2] == (0, "Asia/Tokyo")
    status, zone, output = work("Europe/Oslo")
    assert (status, zone, 'timezone="Asia/Tokyo" to keep' in output) == (0, "Asia/Tokyo", True)


def test_the_result_of_a_renamed_task_is_found(project, client):
    waiting = client.submit("kiosk.tasks.purchase", {"args": [7]})
    renamed = '@options(former_names=["kiosk.tasks.purchase"])\n@task\ndef order('
    project.write(TASKS.replace("@task\ndef order(", renamed))
    backend = "from quorate.django.interface import task_backends as all; backend = all['default']"
    program = f"{backend}; print(backend.get_result('{waiting.id}').task.module_path)"

    status, output = project.run("django", "shell", "--command", program)

    assert (status, output.split()[-1]) == (0, "kiosk.tasks.order"), output


def test_the_check_of_a_worker_finds_a_mistake_and_runs_no_task(project, client):
    waiting = client.submit("kiosk.tasks.wrap")
    sound = project.run("django", "quorate_worker", "--check")
    project.write(TASKS + '@options(former_names=["kiosk.tasks.wrap"])\n@task\ndef other(): ...')

    status, output = project.run("django", "quorate_worker", "--check")

    assert (sound[0], waiting.status()) == (0, "pending"), sound
    assert (status, "kiosk.tasks.wrap" in output) == (1, True), output


def test_a_worker_names_the_apps_that_are_not_migrated(project):
    migrated = project.run("django", "quorate_worker", "--burst")[1]
    project.run("django", "migrate", "quorate", "zero")

    output = project.run("django", "quorate_worker", "--burst")[1]

    assert ["are not applied" in each for each in (migrated, output)] == [False, True], output


def test_djangos_check_warns_of_refused_rows(project):
    OutboxRow.objects.create(id="refused", backend="default", refusal="id_conflict")

    status, output = project.run("django", "check")

    assert (status, "has refused 1 of the outbox's rows" in output) == (0, True), output
