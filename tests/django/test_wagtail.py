"""Real Wagtail, with the manual's first settings. `scripts/test-wagtail` installs it and runs this.

Wagtail enqueues the update of its search index inside the transaction that saves a page.
"""

import os
import subprocess
from contextlib import ExitStack
from pathlib import Path

import psycopg
import pytest

from benchmarks.postgres import postgres
from quorate import BlockingClient
from tests.celery.conftest import cluster, kill, lease_seconds  # noqa: F401 - Two are fixtures.
from tests.manual.pages import block
from tests.ports import next_port
from tests.waiting import until

# ruff: noqa: F811 - The functions name that fixture.

WAGTAIL = os.environ.get("QUORATE_TEST_WAGTAIL", "")
EDITS = 60

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not WAGTAIL, reason="scripts/test-wagtail runs it"),
]

# The settings of a new project import these.
SETTINGS = """
import django
from .base import INSTALLED_APPS
{manual}
INSTALLED_APPS += ["django.contrib.postgres", *(["django_tasks"] if django.VERSION < (6,) else [])]
TASKS["default"]["OPTIONS"]["url"] = {urls!r}
DATABASES = {{"default": {database!r}}}
WAGTAIL_ENABLE_UPDATE_CHECK = False
"""

# Answers each line of its input. Each edit has its own page, so that no later one repairs it.
EDITOR = """
import sys, django
django.setup()
from django.contrib.auth.models import User
from django.test import Client
from home.models import HomePage

home, browser = HomePage.objects.get(), Client()
browser.force_login(User.objects.create_superuser("editor"))
for verb, slug in map(str.split, sys.stdin):
    if verb == "create":
        print(home.add_child(instance=HomePage(title="Untitled", slug=slug)).pk)
    elif verb == "edit":
        form = {"title": f"New{slug}", "slug": slug, "action-publish": "yes"}
        page = HomePage.objects.get(slug=slug)
        print(browser.post(f"/admin/pages/{page.pk}/edit/", form).status_code)
    else:
        print(browser.get("/search/", {"query": f"New{slug}"}).text.count(f'href="/{slug}/"'))
"""


@pytest.fixture
def database():
    with (
        postgres(next_port()) as url,
        psycopg.connect(url.replace("+psycopg", ""), autocommit=True) as connection,
    ):
        yield connection


def settings_of(database, urls, *, is_atomic):
    configured = {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": database.info.host,
        "PORT": database.info.port,
        "NAME": database.info.dbname,
        "USER": database.info.user,
        "ATOMIC_REQUESTS": is_atomic,
    }
    manual = block("docs/integrations/django.md", "INSTALLED_APPS")
    manual = manual.replace("[...,", "[*INSTALLED_APPS,")
    return SETTINGS.format(manual=manual, urls=list(urls), database=configured)


@pytest.fixture(params=[False, True], ids=["autocommit", "ATOMIC_REQUESTS"])
def editor(request, cluster, database, tmp_path):
    """Starts a new project and its worker. Yields a function that passes a line to `EDITOR`."""
    subprocess.run([WAGTAIL, "start", "paper"], cwd=tmp_path, check=True)
    project = tmp_path / "paper"
    settings = settings_of(database, cluster.urls, is_atomic=request.param)
    (project / "paper/settings/local.py").write_text(settings)
    variables = os.environ | {"DJANGO_SETTINGS_MODULE": "paper.settings.dev"}
    with ExitStack() as stack:

        def start(*arguments, **pipes):
            command = [Path(WAGTAIL).with_name("python"), "-u", *arguments]
            options = {"cwd": project, "env": variables, "text": True, "process_group": 0}
            process = stack.enter_context(subprocess.Popen(command, **options, **pipes))
            stack.callback(kill, process)
            return process

        def ask(verb, slug):
            print(verb, slug, file=editing.stdin, flush=True)
            return int(editing.stdout.readline())

        assert start("manage.py", "migrate", "--verbosity=0").wait() == 0
        start("manage.py", "quorate_worker")
        editing = start("-c", EDITOR, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        yield ask


def is_idle(database, client):
    if database.execute("SELECT 1 FROM quorate_outbox").rowcount:
        return False
    return all(task["status"] in ("completed", "failed") for task in client.tasks())


def test_the_search_finds_each_edit_although_the_leader_is_killed(editor, cluster, database):
    slugs = [f"page{number:02}" for number in range(EDITS)]
    with BlockingClient(cluster.urls) as client:
        for slug in slugs:
            editor("create", slug)
        until(lambda: is_idle(database, client))

        for slug in slugs:
            assert editor("edit", slug) == 302
            if slug == slugs[EDITS // 3]:
                cluster.run(cluster.kill(client.cluster()["leader"]))
        until(lambda: is_idle(database, client))

        assert sum(editor("search", slug) for slug in slugs) == EDITS
        assert {task["status"] for task in client.tasks()} == {"completed"}
