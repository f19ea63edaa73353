"""The examples of schedules, limits, deduplication, batches and the store do what the pages say.

Those of webhooks run in tests/worker/test_webhooks.py.
"""

import shlex
from datetime import datetime, timedelta
from types import SimpleNamespace

import pytest

import quorate
from quorate import BatchItem, BlockingClient, Context, RequestRefused, task
from tests.manual.examples import echoing
from tests.manual.pages import block, code

SCHEDULES = "docs/guide/schedules.md"
DEDUPLICATION = "docs/guide/deduplication.md"
BATCHES = "docs/guide/batches.md"


def without_workers(page, **given):
    """Run the page's Python. The tasks that it submits stay pending."""
    names = {"__name__": __name__, **given}
    exec("\n".join(code(page)), names)  # noqa: S102 - Our own manual.
    return SimpleNamespace(**names)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("page", "file"),
    [
        (SCHEDULES, "reports.py"),
        ("docs/guide/flow-control.md", "summaries.py"),
        ("docs/reference/declarations.md", "shop.py"),
    ],
)
def test_the_declarations_are_applied(quorate_cluster, command_line, page, file):
    (command_line.directory / file).write_text(block(page, f"# {file}"))

    command_line.run("worker", file.removesuffix(".py"), "--burst", "--url", quorate_cluster.url)

    with BlockingClient(quorate_cluster.url) as client:
        (item, *_) = client.schedules() + client.limits()
    assert item["owners"] == [f"@worker:{file.removesuffix('.py')}"]


@pytest.mark.slow
@pytest.mark.parametrize("page", [SCHEDULES, DEDUPLICATION, "docs/guide/store.md"])
@pytest.mark.usefixtures("quorate_cluster")
def test_a_page_prints_what_it_shows(page, capsys):
    without_workers(page)

    assert capsys.readouterr().out == "".join(code(page, "text"))


@pytest.mark.slow
def test_the_schedules_run_at_their_times(run, quorate_cluster):
    page = run("schedules")
    billed = set()
    page.bank = SimpleNamespace(
        bill_hour_before=lambda *hour, **key: billed.add((*hour, *key.values()))
    )

    quorate_cluster.advance(timedelta(days=1))
    hours = len(billed)
    (hourly,) = (each for each in page.client.schedules() if "bill_usage" in each["name"])
    page.client.handle(page.client.run_schedule(hourly["name"])["id"]).result(timeout=60)
    last = quorate_cluster.submitted(page.sum_sales)[-1]
    page.client.copy_tasks(last.id)
    quorate_cluster.run_until_idle()

    submitted = quorate_cluster.submitted
    times = [datetime.fromisoformat(each["run_at"]) for each in submitted(page.refresh_prices)]
    sales = {each.result for each in submitted(page.sum_sales)}
    assert {each.minute for each in times} == {0, 15, 30, 45}
    assert len(billed) == hours >= 24
    assert submitted(page.sum_sales)[-1].result == last.result
    assert sales >= {"sales in eu until 01:00", "sales in us until 07:00"}
    assert submitted(page.send_digest)[0].arguments == {"user_id": 42}


@pytest.mark.slow
def test_the_commands_leave_only_the_schedule_made_at_run_time(run, quorate_cluster, command_line):
    def follow(commands):
        for line in commands.splitlines():
            _, *words = shlex.split(line, comments=True)
            ended = command_line.run(*words, given="y\n", QUORATE_URL=quorate_cluster.url)
            assert ended.returncode == 0, ended

    page = run("schedules")
    module = command_line.directory / "reports.py"
    source = block(SCHEDULES, "# reports.py") + block(SCHEDULES, "def sum_sales")
    module.write_text(source)

    follow("quorate worker reports --burst\n" + block(SCHEDULES, "schedules pause", "sh"))
    module.write_text(source.replace("@schedule", "# @schedule"))
    follow("quorate worker reports --burst")

    assert [each["name"] for each in page.client.schedules()] == ["digest-42"]


@pytest.fixture
def flow_control(quorate_cluster):  # noqa: ARG001 - The page submits to the default cluster.
    return without_workers("docs/guide/flow-control.md", **echoing("import_orders"))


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
def test_each_customer_has_the_rate_of_its_plan(flow_control, quorate_cluster, monkeypatch):
    for plan in (flow_control.free, flow_control.paid):  # This counts as the handler's module.
        monkeypatch.setitem(globals(), plan.name, plan)
    quorate_cluster.serve(flow_control.summarise)
    for customer in ("free", "also free", "paid") * 2:
        flow_control.summarise_for(customer, "text", pays=customer == "paid")

    quorate_cluster.advance(35)

    statuses = [each.status for each in quorate_cluster.submitted(flow_control.summarise)]
    assert statuses == [*["completed"] * 3, "pending", "pending", "completed"]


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


@pytest.fixture
def duplicates(quorate_cluster):  # noqa: ARG001 - The page submits to the default cluster.
    return without_workers(DEDUPLICATION)


def test_an_idempotency_key_is_rejected_with_other_arguments(duplicates):
    with pytest.raises(RequestRefused):
        duplicates.charge.using(idempotency_key="payment-7").submit(501)


def test_the_second_report_is_the_first(duplicates, quorate_cluster):
    first, *_ = quorate_cluster.submitted(duplicates.report)

    second = duplicates.report.using(unique="unfinished").submit("2030-01")

    assert (second.id, second.is_duplicate) == (first.id, True)


def test_a_unique_key_counts_within_one_type(duplicates):
    charge = duplicates.charge.using(unique="unfinished", unique_key="acme")

    assert not charge.submit(1).is_duplicate


@pytest.mark.slow
def test_a_burst_runs_after_its_longest_wait_and_at_its_end(run, quorate_cluster):
    page = run("deduplication")

    for number in range(20):
        page.page_saved("home", f"edit {number}")
        quorate_cluster.advance(20)
    quorate_cluster.advance(11)

    runs = [
        (each.arguments["text"], each.status) for each in quorate_cluster.submitted(page.reindex)
    ]
    assert runs == [("edit 14", "completed"), ("edit 19", "completed")]


def test_debounced_pages_are_indexed_with_their_last_texts(run, quorate_cluster):
    page = run("deduplication")

    for words in (1, 3, 2):
        page.page_saved("home", "word " * words)
        page.revision_saved("help", "word " * words, revision=words)
    quorate_cluster.advance(31)

    assert [each.result for each in quorate_cluster.submitted(page.reindex)] == [2, 3]


def test_an_item_that_runs_twice_is_inserted_once(run, quorate_cluster, tmp_path):
    page = run("batches", without=["print("], batch_task=quorate.batch_task)
    page.DATABASE = tmp_path / "visits.db"

    handles = [page.record_visit.submit(each) for each in ("home", "home", "help")]
    quorate_cluster.run_until_idle()
    page.record_visit(Context(items=[BatchItem(handles[0].id)]), ["home"])

    with page.closing(page.sqlite3.connect(page.DATABASE)) as database:
        assert database.execute("SELECT count(*) FROM visits").fetchone() == (3,)


@pytest.mark.slow
def test_the_batches_print_what_the_page_shows(quorate_cluster, capsys):
    names = {"__name__": __name__}

    for handler in ("embed", "parse"):
        # The worker starts after the submissions, so that a slow host cannot split the batch.
        parts = [block(BATCHES, part) for part in (f"def {handler}", f"{handler}.submit")]
        submitting, *printing = "".join(dict.fromkeys(parts)).partition("\nprint(")
        exec(submitting, names)  # noqa: S102 - Our own manual.
        quorate_cluster.serve(names[handler])
        exec("".join(printing), names)  # noqa: S102 - Our own manual.

    assert capsys.readouterr().out == "".join(code(BATCHES, "text"))
