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
from datetime import datetime, timedelta
from pathlib import Path
from types import ModuleType, SimpleNamespace

import httpx
import pytest
import sqlalchemy as sa
from sqlalchemy import orm

import quorate
from quorate import BatchItem, BlockingClient, Context, Handler, task
from quorate.client.outbox.relays import stop_relays
from quorate.cluster.state_machine.memory.quota import unended_bytes_max
from quorate.cluster.state_machine.records.disk_use import room_of
from quorate.conversion.hints import syntax_of
from quorate.testing import MemoryCluster
from tests.manual.pages import code, prose, session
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
        for statement in syntax_of(source).body:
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


@pytest.mark.slow
def test_the_workflow_of_the_readme_waits_for_two_weeks(run, quorate_cluster):
    handle = run("README.md").onboard.submit("World")
    handle.signal("plan", "pro")

    quorate_cluster.advance(timedelta(days=13))
    assert handle.status() == "blocked"

    quorate_cluster.advance(timedelta(days=1, hours=1))
    assert handle.result() == "pro"


@pytest.mark.slow
def test_the_limit_of_the_readme_is_for_each_customer(run, quorate_cluster):
    page = run("README.md")

    for change in (("acme", 1), ("acme", 2), ("acme", 2), ("zenith", 3)):
        page.contact_changed(*change)
    quorate_cluster.run_until_idle()

    statuses = [each.status for each in quorate_cluster.submitted(page.sync_contact)]
    assert statuses == ["completed", "pending", "completed"]


@pytest.mark.integration
def test_the_agents_of_the_guide_answer(run, quorate_cluster, monkeypatch, capsys):
    from pydantic_ai.models.test import TestModel  # noqa: PLC0415 - It takes a second to load.

    monkeypatch.setitem(sys.modules, "shop", SimpleNamespace(model=TestModel()))

    page = run("agents", without=["import openai"])

    assert "".join(page.words) == '{"look_up":"a bicycle bell"}'
    assert capsys.readouterr().out.startswith("refund {'order': ")
    assert page.handle.result() == '{"refund":"paid"}'
    assert "example.com" in asyncio.run(page.artist.run("Draw")).output
    for handler in (page.advise, page.consult):
        assert handler.submit("Why?").result(timeout=30) == "success (no tool calls)"

    (chat_id,) = {page.on_message("ann", f"Message {number}") for number in range(21)}
    quorate_cluster.advance(timedelta(hours=2))

    (chat,) = quorate_cluster.submitted(page.chat)
    assert (chat.id, chat.status) == (chat_id, "completed")
    assert "".join(BlockingClient().handle(chat_id).output()).count("bell") == 21
    assert [each.status for each in quorate_cluster.submitted(page.research)] == ["completed"]


@pytest.fixture
def flow_control(quorate_cluster):  # noqa: ARG001 - The page submits to the default cluster.
    """The page on flow control, after it has submitted its tasks. No worker runs yet."""
    page = {"__name__": __name__, **echoing("import_orders", "report")}
    exec("\n".join(code("docs/guide/flow-control.md")), page)  # noqa: S102 - Our own manual.
    return SimpleNamespace(**page)


@pytest.mark.slow
@pytest.mark.parametrize(("units", "seconds"), [(1, 6), (3, 18)])
def test_a_rate_spreads_its_tasks_evenly(flow_control, quorate_cluster, units, seconds):
    quorate_cluster.serve(flow_control.summarise)
    summarise = flow_control.summarise.using(limits={flow_control.openai: units})
    handles = [summarise.submit("text") for _ in range(2)]

    quorate_cluster.advance(60)

    first, second = (datetime.fromisoformat(each.task()["started_at"]) for each in handles)
    assert seconds - 0.1 < (second - first).total_seconds() < 2 * seconds


@pytest.mark.slow
def test_a_key_waits_for_retries_and_holds_up_no_other_key(flow_control, quorate_cluster):
    @task("import_orders", context=False)
    def fail(_file: str) -> None:
        raise quorate.Retry(after=3600)

    quorate_cluster.serve(fail)
    quorate_cluster.advance(1)

    assert flow_control.monday.status() == flow_control.other.status() == "retrying"
    assert flow_control.tuesday.task()["waiting_for"] == "key"


@pytest.mark.slow
def test_the_tenants_take_turns(flow_control, quorate_cluster):
    started = []

    @task("resize", queue=flow_control.images)
    def resize(url: str) -> None:
        started.append(url)

    quorate_cluster.serve(resize, slots=1)
    quorate_cluster.run_until_idle()

    assert started == ["a1.png", "z1.png", "a2.png", "a3.png"]


def test_the_second_report_is_the_first(flow_control):
    assert (flow_control.second.id, flow_control.second.is_duplicate) == (
        flow_control.first.id,
        True,
    )


@pytest.mark.slow
def test_a_large_photo_is_shown_by_its_size_and_read_on_request(run, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    photo = bytes(2_000_000)
    Path("photo.jpg").write_bytes(photo)

    page = run("large-values", shrink=lambda photo: photo[:9])

    assert (page.small, page.shown["data"]) == (photo[:9], None)
    assert page.shown["data_bytes"] == pytest.approx(len(photo), abs=100)
    assert page.data == photo


@pytest.mark.usefixtures("quorate_cluster")
def test_the_example_of_sizing_agrees_with_what_a_node_counts():
    sizes = re.findall(r"\| ([\d,]+) MB \|\n", prose("docs/operating/sizing.md"))
    memory, memory_quota, _, disk, disk_quota, _ = (
        int(each.replace(",", "")) * 10**6 for each in sizes
    )

    with BlockingClient() as client:
        client.submit_many([quorate.Submission("echo", bytes(10_000))] * 288)
        used = client.cluster()

    backlog = [used[name] * 1_000 for name in ("unfinished_bytes", "unfinished_stored_bytes")]
    allowed = [unended_bytes_max(memory_quota), unended_bytes_max(room_of(disk_quota))]
    assert backlog == pytest.approx([memory, disk], rel=0.05)
    assert allowed == pytest.approx([memory, disk], rel=0.01)


@pytest.mark.slow
def test_the_token_of_the_shop_only_submits_to_its_queues(command_line):
    commands = code("docs/operating/access.md", "sh")[0].splitlines()
    made = [command_line.run(*shlex.split(each.partition(">>")[0])[1:]) for each in commands]
    file = command_line.directory / "tokens.toml"
    file.write_text("".join(each.stdout for each in made))
    shop = {"Authorization": f"Bearer {max(made[0].stderr.split(), key=len)}"}

    with MemoryCluster(tokens_file=file) as cluster, httpx.Client(base_url=cluster.url) as http:
        answers = [
            http.post(
                "/tasks", json={"type": "bill", "data": 1, "queue": "billing.eu"}, headers=shop
            ),
            http.post("/tasks", json={"type": "bill", "data": 1, "queue": "mail"}, headers=shop),
            http.get("/tasks", headers=shop),
            http.get("/tasks"),
        ]

    assert [each.status_code for each in answers] == [201, 403, 403, 401]


@pytest.mark.slow
def test_the_recipes(run, quorate_cluster, tmp_path):
    page = run("recipes", without=["sentry_sdk"])
    answers = [httpx.Response(200, text="ok"), *(httpx.Response(429) for _ in range(5))]
    page.httpx = httpx.Client(transport=httpx.MockTransport(lambda _: answers.pop()))
    file = tmp_path / "lines"
    file.write_text("a\nb\nc\n")

    statuses = [page.request_reindex("help", "request-1") for _ in range(2)]
    handles = [page.fetch.submit("http://crm.invalid"), page.count_lines.submit(file)]
    export = page.export.submit(1)
    quorate_cluster.run_until_idle()

    assert page.progress_view(export.id)["progress"] == {"done": 1, "total": 1}
    assert [each.result() for each in handles] == ["ok", 3]
    assert page.count_lines(Context(last_checkpoint=[2, 1]), file) == 3
    assert (statuses, len(quorate_cluster.submitted(page.reindex))) == ([202, 202], 1)


@pytest.mark.slow
def test_the_recipe_for_a_burst_runs_after_its_longest_wait_and_at_its_end(run, quorate_cluster):
    page = run("recipes", without=["sentry_sdk"])

    for number in range(20):
        page.page_changed("home", f"edit {number}")
        quorate_cluster.advance(20)
    quorate_cluster.advance(11)

    runs = [
        (each.arguments["text"], each.status) for each in quorate_cluster.submitted(page.reindex)
    ]
    assert runs == [("edit 14", "completed"), ("edit 19", "completed")]


def test_debounced_pages_are_indexed_with_their_last_texts(run, quorate_cluster):
    page = run("debounce")

    for words in (1, 3, 2):
        page.page_saved("home", "word " * words)
        page.revision_saved("help", "word " * words, revision=words)
    quorate_cluster.advance(31)

    assert [each.result for each in quorate_cluster.submitted(page.reindex)] == [2, 3]


def test_the_recipe_for_inserts(run, quorate_cluster, tmp_path):
    page = run("recipes", without=["sentry_sdk"])
    page.DATABASE = tmp_path / "visits.db"

    handles = [page.record_visit.submit(each) for each in ("home", "home", "help")]
    quorate_cluster.run_until_idle()
    page.record_visit(Context(items=[BatchItem(handles[0].id)]), ["home"])

    with page.closing(page.sqlite3.connect(page.DATABASE)) as database:
        assert database.execute("SELECT count(*) FROM visits").fetchone() == (3,)


@pytest.mark.slow
def test_the_batches(run):
    page = run("batches")

    good, bad = page.parse.submit("7"), page.parse.submit("x")

    assert page.vector_of("a b") == [3, 1]
    assert (good.result(), bad.ended()["error"]) == (7, "not a number: x")


@pytest.mark.slow
def test_the_chain_and_the_chord(run):
    page = run("from-celery", without=["# Celery"])

    assert page.resize.submit("a.png", 200).result() == "a.png is 200 pixels wide"
    assert page.article.submit("one two").result() == "2 words"
    assert page.book.submit(["one two", "three"]).result() == 3


@pytest.mark.slow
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
        ("output", {}, "one word at a time Answer: It depends.\ncompleted None\n"),
        ("topics", {}, "Message(topic='settings.changed', data={'name': 'prices'})\n"),
        ("around-handlers", {"without": ["request_id"]}, ""),
        ("schedules", {}, ""),
    ],
)
def test_a_page_runs(run, page, given, printed, capsys):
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


@pytest.mark.slow
def test_the_settings_of_the_shop_are_applied(quorate_cluster, command_line):
    page = "docs/guide/settings-in-code.md"
    (command_line.directory / "shop.py").write_text(code(page)[0])

    follow_sessions(page, command_line, url=quorate_cluster.url)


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


def test_the_example_of_several_clusters(quorate_cluster):
    (source,) = code("docs/operating/distance.md")
    with MemoryCluster() as other:
        urls = iter([quorate_cluster.url, other.url])
        page = {"__name__": "page"}
        exec(re.sub(r'"http://.*"', lambda _: repr(next(urls)), source), page)  # noqa: S102
        for cluster in (quorate_cluster, other):
            cluster.serve(page["send_invoice"])

        tenants = enumerate(["acme", "globex", "acme"])
        results = [page["invoice"](tenant, number).result() for number, tenant in tenants]

        assert results == ["sent 0", "sent 1", "sent 2"]
        for name, expected in (("eu", ["acme", "acme"]), ("us", ["globex"])):
            with page["CLUSTERS"][name] as client:
                assert [each["tenant"] for each in client.tasks()] == expected
