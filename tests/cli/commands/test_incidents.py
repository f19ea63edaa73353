"""An incident with the command line and the client: find, group, retry, run now and copy."""

import json
import shlex
from uuid import UUID

import pytest

from quorate import BlockingClient, Context, GiveUp, QueueFull, task
from quorate.client.copies import copy_id

pytestmark = pytest.mark.slow

BANK = "ApiError: the bank answered HTTP "


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield client


@pytest.fixture
def run(quorate_cluster, command_line):
    return lambda line: command_line.run(*shlex.split(line), "--url", quorate_cluster.url)


def work(client, error=None, **options):
    """End the attempt of each pending task, and return their data."""
    worker = client.register(slots=300)["worker_id"]
    leases = client.lease(worker, slots=300, wait=5)
    for each in leases:
        if error is None:
            client.complete(each["id"], each["lease_token"], each["data"])
        else:
            client.fail(each["id"], each["lease_token"], error, **options or {"retry": False})
    client.leave(worker)
    return [each["data"] for each in leases]


def break_bank(client):
    for code, orders in (("503", (1, 2, 3)), ("402", (4711, 47110))):
        for order in orders:
            client.submit(f"charge{order % 2}", {"order_id": order}, tenant=f"shop{code}")
        work(client, BANK + code)
    for name in ("ann", "bob"):
        client.submit("mail", None)
        work(client, f"cannot deliver to {name}@example.org")


def test_a_group_has_all_types_and_shows_its_variants_and_tenants(client, run):
    break_bank(client)

    bank, mail = client.error_groups()["groups"]

    assert (bank["error_group"], bank["count"], sum(bank["steps"])) == (BANK + "…", 5, 5)
    assert bank["types"] == [{"name": "charge1", "count": 3}, {"name": "charge0", "count": 2}]
    assert (mail["error_group"], mail["variant_count"]) == ("cannot deliver to …", 1)
    assert client.error_groups(sort="first", limit=1)["others"] == 5
    row = run("errors").stdout.splitlines()[1].split()
    assert row[:5] == ["3", "503", "charge1", "+1", "shop503"]


def test_a_new_variant_of_an_old_group_can_come_first(client):
    break_bank(client)
    client.submit("charge", None)
    work(client, BANK + "401")

    newest = client.error_groups(sort="first")["groups"][0]

    assert [each["error_variant"] for each in newest["variants"]] == ["401", "402", "503"]


@pytest.mark.parametrize("given", [f"'{BANK}503'", f"'{BANK}…' --error-variant 503"])
def test_a_retry_of_the_outage_takes_no_declined_payment(client, run, given):
    break_bank(client)

    assert run(f"retry --error-group {given}").stdout == "3 tasks resumed\n"
    assert {task["tenant"] for task in client.tasks(status="pending")} == {"shop503"}


@pytest.mark.parametrize("tail", ["", " and more" * 100], ids=["short", "long"])
def test_the_title_of_a_card_selects_its_tasks_and_workflows(quorate_cluster, client, run, tail):
    def pay(code: int) -> None:
        raise GiveUp(f"the bank answered HTTP {code}{tail}")

    @task("order")
    async def order(context: Context, code: int) -> None:
        await context.step("pay", pay, code)

    plain = task("pay")(pay)
    quorate_cluster.serve(plain, order)
    outage = {plain.submit(503).id, order.submit(503).id}
    order.submit(402)
    quorate_cluster.run_until_idle(raise_failures=False)

    cards = [each for each in client.call("work_problems")["problems"] if each.get("failed")]
    card = max(cards, key=lambda each: each["failed"])
    listed = run(f"tasks --json --error-group {shlex.quote(card['error'])}").stdout

    assert sorted(each["failed"] for each in cards) == [1, 2]
    assert {json.loads(line)["id"] for line in listed.splitlines()} == outage
    assert {each["id"] for each in client.tasks(**card["filters"][0])} == outage


def test_an_order_is_found_by_its_argument(client, run):
    break_bank(client)
    other = client.submit("t", {"user": UUID(int=7)})

    found = json.loads(run("tasks --argument order_id=4711 --json").stdout)

    assert found["data"] == {"order_id": 4711}
    assert [each["id"] for each in client.tasks(arguments={"user": UUID(int=7)})] == [other.id]
    body = {"arguments": {"order_id": 4711}, "dry_run": True}
    assert client.call("retry_tasks", body)["matching"] == 1
    with pytest.raises(TypeError, match=r"arguments\['ids'\] must be a single value"):
        client.tasks_page(arguments={"ids": [1]})


def test_retrying_tasks_run_now(client, run):
    first, *_ = [client.submit("hook", number) for number in range(3)]
    work(client, "down", retry_after=43_200)

    assert client.run_now(first.id)["status"] == "pending"
    assert client.count_tasks("run_now", type="hook") == 2
    assert run("run-now --type hook").stdout == "2 tasks made due\n"
    assert sorted(work(client)) == [0, 1, 2]


def test_run_now_ends_a_delay_and_says_that_it_does_not_end_other_waits(client, run):
    delayed = client.submit("hook", delay=500)
    dependant = client.submit("hook", depends_on=[delayed.id])

    done = run(f"run-now {delayed.id} {dependant.id}")

    assert (done.returncode, done.stdout) == (1, f"{delayed.id}  pending\n")
    assert f"quorate task {dependant.id} --steps" in done.stderr


def test_an_interrupted_copy_is_finished_even_if_its_first_copies_have_completed(client, run):
    originals = [client.submit("mail", number).id for number in range(120)]
    work(client)
    client.copy_tasks(*originals[:20])
    sent = work(client)

    done = run("copy --type mail --yes")

    assert (done.stdout, done.stderr[:27]) == ("100 tasks copied\n", "20 tasks already had a copy")
    assert sorted(sent + work(client)) == list(range(120))
    assert client.copy_tasks(type="mail", round=2, dry_run=True) == (120, 0, 0)


def test_copies_with_one_ordering_key_keep_their_order(client):
    for data in (1, "x" * 2**21, 3):
        client.submit("mail", data, key="ann").cancel()

    client.copy_tasks(status="cancelled")

    copies = list(client.tasks(sort="oldest"))[3:]
    assert [copy.get("data") for copy in copies] == [1, None, 3]


def test_a_copy_that_differs_from_its_original_does_not_hold_back_the_others(client):
    originals = [client.submit("mail", number).id for number in range(5)]
    work(client)
    client.submit("mail", "changed", id=copy_id(originals[1], 1))

    assert client.copy_tasks(type="mail") == (4, 1, 0)
    assert set(work(client)) == {0, "changed", 2, 3, 4}


def test_copies_fill_a_short_queue_before_they_are_refused(client):
    for number in range(7):
        client.submit("mail", number)
    work(client)
    client.set_queue("default", max_length=4)

    with pytest.raises(QueueFull):
        client.copy_tasks(type="mail")

    assert len(work(client)) == 4
    assert client.copy_tasks(type="mail") == (3, 4, 0)


def test_a_copy_has_the_data_and_the_options_and_belongs_to_the_same_tenant(client):
    origin = client.submit("first", None, tenant="acme", queue="other").id
    options = {"priority": 7, "meta": {"a": "b"}, "key": "k", "timeout": 50, "origin": origin}
    task = client.submit("t", [2**64 - 1, 1.0, b"\0"], idempotency_key="once", **options).id
    work(client)
    assert client.copy_tasks(origin) == (0, 0, 1)
    client.delete_task(origin)

    client.copy_tasks(task)

    copy, original = client.tasks(tenant="acme")
    assert copy["id"] == copy_id(task, 1)
    assert all(repr(copy[name]) == repr(original[name]) for name in ("data", *options))


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        ("Hello World", "Hello World"),
        ("123", '"123"'),
        ("", '""'),
        ([], "[]"),
        (["a", "b"], '["a", "b"]'),
        pytest.param(
            "x" * 800_000, "x" * 2_000 + "… (800,000 characters; --data prints all)", id="long"
        ),
    ],
)
def test_a_task_shows_its_value_unmistakably_and_briefly(client, run, value, shown):
    task = client.submit("t", value)
    work(client)

    printed = run(f"task {task.id}").stdout

    assert dict(line.split(maxsplit=1) for line in printed.splitlines())["data"] == shown
    assert len(printed) < 6_000
