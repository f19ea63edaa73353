"""The page on Flask and FastAPI runs with these libraries and a real cluster."""

import json
import sys
from importlib import import_module
from uuid import uuid4

import pytest

from tests.manual.pages import block

pytestmark = pytest.mark.slow

PAGE = "docs/integrations/flask-and-fastapi.md"
MODULES = ("tasks", "web", "flask_tasks", "api")
PROBES = """
from flask import current_app, g
from quorate import Context, task

def visit():
    g.visits = g.get("visits", 0) + 1
    return f"{current_app.name} {g.visits}"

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


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    """Make the files of the page importable."""
    sources = {name: block(PAGE, f"# {name}.py") for name in MODULES} | {"probes": PROBES}
    for name, source in sources.items():
        (tmp_path / f"{name}.py").write_text(source)
        monkeypatch.delitem(sys.modules, name, raising=False)
    monkeypatch.syspath_prepend(tmp_path)
    yield
    for name in sources:
        sys.modules.pop(name, None)


@pytest.fixture(params=["flask", "fastapi"])
def browser(request, quorate_cluster):  # noqa: ARG001 - The views use the default cluster.
    if request.param == "flask":
        client = import_module("web").app.test_client()
    else:
        client = import_module("fastapi.testclient").TestClient(import_module("api").app)
    with client:
        yield client


def test_one_view_submits_and_the_other_shows_the_result(browser, quorate_cluster):
    started = browser.post("/greet/Ada")
    path = f"/greetings/{json.loads(started.text)['id']}"
    assert started.status_code == 202
    assert json.loads(browser.get(path).text) == {"result": None, "status": "pending"}

    quorate_cluster.serve("tasks")
    quorate_cluster.run_until_idle()

    assert browser.get(path).text.strip() == block(PAGE, "Ada", "text").strip()


def test_a_large_result_is_shown(browser, quorate_cluster):
    name = "a" * 2_000_000
    quorate_cluster.serve("tasks")
    handle = import_module("tasks").greet.submit(name)
    quorate_cluster.run_until_idle()

    shown = json.loads(browser.get(f"/greetings/{handle.id}").text)

    assert len(shown["result"]) == len(f"Hello, {name}!")


def test_an_unknown_id_is_not_found(browser):
    assert [browser.get(f"/greetings/{each}").status_code for each in (uuid4(), "7")] == [404, 404]


def test_a_task_has_no_application_context_without_the_middleware(quorate_cluster):
    quorate_cluster.serve("flask_tasks", middleware=[])

    handle = import_module("flask_tasks").app_name.using(max_attempts=1).submit()

    assert "Working outside of application context" in handle.ended()["error"]


def test_the_application_context_ends_with_the_run(quorate_cluster):
    page, teardowns = import_module("flask_tasks"), []
    page.app.teardown_appcontext(teardowns.append)
    quorate_cluster.serve("tasks", "flask_tasks")

    assert page.app_name.submit().result() == "web"
    assert teardowns == [None]


@pytest.mark.parametrize("name", ["on_thread", "on_loop", "in_process", "in_step"])
def test_each_run_has_its_own_application_context(quorate_cluster, name):
    quorate_cluster.serve("probes", "flask_tasks", slots=1)
    probe = getattr(import_module("probes"), name)

    assert [probe.submit().result() for _ in range(2)] == ["web 1", "web 1"]
