"""The examples of the README and the guide run on a real cluster, and do what the pages say.

Those of Django, workflows, webhooks, the store and request ids run in the tests of these features.
"""

import ast
import asyncio
import json
import re
import shlex
import subprocess
import sys
from datetime import timedelta
from pathlib import Path
from types import ModuleType, SimpleNamespace

import httpx
import pytest
import sqlalchemy as sa
from sqlalchemy import orm

import quorate
from quorate import BlockingClient, Context, Handler, task
from quorate.gateway.client.outbox.relays import stop_relays
from tests.manual.pages import code, session
from tests.ports import next_base


@pytest.fixture
def run(quorate_cluster, monkeypatch):
    """Run a page's Python as one module. Handlers are served before the code that submits."""

    def run_page(page, *, without=(), **given):
        module, served = ModuleType("page"), set()
        monkeypatch.setitem(sys.modules, "page", module)
        vars(module).update(given, task=task)

        def serve():
            handlers = {each for each in vars(module).values() if isinstance(each, Handler)}
            if handlers - served:
                quorate_cluster.serve(*handlers - served)
                served.update(handlers)

        texts = code(page if page.endswith(".md") else f"docs/guide/{page}.md")
        source = "\n".join(text for text in texts if not any(each in text for each in without))
        for statement in ast.parse(source).body:
            if not hasattr(statement, "decorator_list") and "submit" in ast.unparse(statement):
                serve()
            part = compile(
                ast.Module([statement], []), page, "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
            )
            if awaitable := eval(part, vars(module)):  # noqa: S307 - Our own manual.
                with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
                    runner.run(awaitable)
        serve()
        return module

    yield run_page
    quorate.configure()


def echoing(*names):
    def echo(value: str) -> str:
        return value

    return {name: task(name)(echo) for name in names}


def test_the_workflow_of_the_readme_waits_for_two_weeks(run, quorate_cluster):
    handle = run("README.md").onboard.submit("World")
    handle.signal("plan", "pro")

    quorate_cluster.advance(timedelta(days=13))
    assert handle.status() == "blocked"

    quorate_cluster.advance(timedelta(days=1, hours=1))
    assert handle.result() == "pro"


def test_the_limit_of_the_readme_is_for_each_customer(run, quorate_cluster):
    page = run("README.md")

    for change in (("acme", 1), ("acme", 2), ("acme", 2), ("zenith", 3)):
        page.contact_changed(*change)
    quorate_cluster.run_until_idle()

    statuses = [each.status for each in quorate_cluster.submitted(page.sync_contact)]
    assert statuses == ["completed", "pending", "completed"]


def test_the_recipes(run, quorate_cluster, tmp_path):
    page = run("recipes", without=["sentry_sdk"])
    answers = [httpx.Response(200, text="ok"), *(httpx.Response(429) for _ in range(5))]
    page.httpx = httpx.Client(transport=httpx.MockTransport(lambda _: answers.pop()))
    file = tmp_path / "lines"
    file.write_text("a\nb\nc\n")

    page.page_changed("home")
    page.page_changed("home")
    statuses = [page.request_reindex("help", "request-1") for _ in range(2)]
    handles = [page.fetch.submit("http://crm.invalid"), page.count_lines.submit(file)]
    export = page.export.submit(1)
    quorate_cluster.run_until_idle()

    assert page.progress_view(export.id)["progress"] == {"done": 1, "total": 1}
    assert [each.result() for each in handles] == ["ok", 3]
    assert page.count_lines(Context(last_checkpoint=[2, 1]), file) == 3
    assert (statuses, len(quorate_cluster.submitted(page.reindex))) == ([202, 202], 2)


def test_the_chain_and_the_chord(run):
    page = run("from-celery", without=["# Celery"])

    assert page.resize.submit("a.png", 200).result() == "a.png is 200 pixels wide"
    assert page.article.submit("one two").result() == "2 words"
    assert page.book.submit(["one two", "three"]).result() == 3


def test_retries_end_in_a_dead_letter_that_does_not_expire(run, quorate_cluster):
    page = run("workers", bank=SimpleNamespace(is_closed=lambda: True))
    handles = [page.charge.submit(-1), page.charge.submit(1)]

    quorate_cluster.advance(timedelta(days=30))

    assert [each.task()["attempts"] for each in handles] == [1, 10]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("page", "given", "printed"),
    [
        ("python", {"TOKEN": None, "RELEASE": "1", "Submission": quorate.Submission}, "pending\n"),
        ("flow-control", echoing("import_orders", "resize", "report"), "False\n"),
        ("output", {}, "one word at a time completed None\n"),
        ("topics", {}, "Message(topic='settings.changed', data={'name': 'prices'})\n"),
        ("large-values", {"Path": Path, "shrink": lambda photo: photo[:9]}, ""),
        ("around-handlers", {"without": ["request_id"]}, ""),
        ("schedules", {}, ""),
        ("settings-in-code", {}, ""),
    ],
)
def test_a_page_runs(run, page, given, printed, capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("photo.jpg").write_bytes(bytes(2_000_000))

    run(page, **given)

    assert capsys.readouterr().out == printed


@pytest.mark.slow
@pytest.mark.usefixtures("quorate_cluster")
def test_the_samples_of_responses_have_only_real_fields():
    with BlockingClient() as client:
        client.submit("echo", 1)
        event = next(client.events(from_oldest=True))
        answers = [event, client.call("cluster_log"), client.cluster()]

    for sample, answer in zip(code("docs/reference/observing.md", ""), answers, strict=True):
        assert [key for key in re.findall(r'"\w+":', sample) if key not in json.dumps(answer)] == []


@pytest.mark.slow
def test_the_outbox_submits_an_order_and_discards_a_refused_row(
    run, quorate_cluster, tmp_path, request, capsys
):
    class Base(orm.DeclarativeBase):
        pass

    class Order(Base):
        __tablename__ = "orders"
        id = sa.Column(sa.Integer, primary_key=True)

    @task("confirm")
    def confirm(order_id: int) -> None: ...

    request.addfinalizer(stop_relays)
    engine = sa.create_engine(f"sqlite:///{tmp_path / 'shop.db'}", poolclass=sa.NullPool)
    page = run("outbox", without=["outbox."], engine=engine, Base=Base, Session=orm.Session)
    Base.metadata.create_all(engine)
    taken = confirm.submit(98).id
    with engine.begin() as connection:
        page.outbox.add(connection, confirm.using(id=taken).submission(99))
    page.outbox.flush()

    with BlockingClient() as client:
        given = vars(page) | {"order": Order(id=7), "confirm": confirm, "client": client}
        run("outbox", without=["Outbox("], **given)

    orders = [(each.arguments, each["tenant"]) for each in quorate_cluster.submitted(confirm)]
    assert orders == [({"order_id": 98}, None), ({"order_id": 7}, "acme")]
    assert (taken in capsys.readouterr().out, page.outbox.refused()) == (True, [])


@pytest.mark.slow
def test_the_coordinator_of_queuesync_answers_its_worker(capsys):
    source = "".join(code("docs/reference/queuesync.md")[:2]).replace("12345", str(next_base()))
    page = {}

    try:
        exec(source, page)  # noqa: S102 - Our own manual.
    finally:
        page["coordinator"].stop()

    assert "b'Custom response data'" in capsys.readouterr().out


def follow_sessions(page, command_line, *, url="", more=()):
    """Type the commands of the page's `console` blocks, and compare their output."""
    path = f"{Path(sys.executable).parent}:{command_line.environment['PATH']}"
    for command, expected in session("".join(code(page, "console"))):
        ended = subprocess.run(
            [*shlex.split(command.replace("http://localhost:5000", url)), *more],
            cwd=command_line.directory,
            env=command_line.environment | {"PATH": path, "QUORATE_URL": url},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        assert expected.search(ended.stdout + ended.stderr), ended


@pytest.mark.integration
def test_the_first_five_minutes(command_line):
    page = "docs/guide/first-five-minutes.md"
    (command_line.directory / "bills.py").write_text(code(page)[0])
    _, *up = code(page, "sh")[0].split()

    with command_line.running(*up, "--port", str(next_base()), "--json") as cluster:
        ready = next(line for line in cluster.stdout if '"ready"' in line)

        follow_sessions(page, command_line, url=re.search(r"http://[\d.:]+", ready)[0])


@pytest.mark.integration
def test_the_leader_is_killed_as_in_the_readme(command_line):
    follow_sessions("README.md", command_line, more=["--http-port", str(next_base())])


@pytest.mark.integration
def test_a_single_node_starts_as_the_manual_says(command_line):
    (command,) = (each for each in code("docs/operating/deploy.md", "sh") if "--id node1" in each)
    _, *node = command.replace("7600", str(next_base())).replace(" /", " ./").split()
    address = f"127.0.0.1:{next_base()}"

    with (
        command_line.running(*node, "--http", address),
        BlockingClient(f"http://{address}") as client,
    ):
        assert client.submit("echo", 1).status() == "pending"


@pytest.mark.integration
def test_celery_runs_with_the_settings_of_the_readme(quorate_cluster, tmp_path):
    from tests.celery.conftest import WAIT, Site  # noqa: PLC0415 - Celery takes long to import.

    (text,) = (each for each in code("README.md") if each.startswith("# celeryconfig.py"))
    settings = {}
    address = quorate_cluster.url.removeprefix("http://")
    exec(re.sub(r"node\d:5000", address, text), {}, settings)  # noqa: S102 - Our own README.

    with Site([quorate_cluster.url], tmp_path, url=settings["broker_url"], **settings) as site:
        site.worker("solo")

        assert site.job("add", 2, 3).delay().get(WAIT) == 5
