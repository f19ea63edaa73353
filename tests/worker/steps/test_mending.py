"""A billing run is mended as its errors advise, and each customer is charged once."""

import asyncio
import re
import shlex

import pytest

from quorate import BlockingClient, GiveUp, StepFailed, task
from tests.waiting import until
from tests.worker.steps.trail import settle

pytestmark = pytest.mark.slow


class Billing:
    """One child for each customer. That of `slow` waits for a signal."""

    def __init__(self, cluster, client):
        self.cluster, self.client = cluster, client
        self.charged, self.broken, self.prices = [], {"ann", "bob"}, {}

        def mail(customer):
            if customer in self.broken:
                raise GiveUp("no address")

        @task("bill")
        async def bill(context, customer, _price):
            if customer == "slow":
                await context.signal("go")
            await context.step("charge", lambda: self.charged.append(customer))
            await context.step("mail", mail, customer)

        @task("month")
        async def month(context, customers, style):
            steps = [
                context.step(each, bill.using(tenant=each), each, self.prices.get(each, 1))
                for each in customers
            ]
            try:
                await (asyncio.gather(*steps) if style == "gather" else context.all(steps))
            except StepFailed:
                if style != "catch":
                    raise

        cluster.serve(bill, month)
        self.bill, self.month = bill, month

    def begin(self, *customers, style="all"):
        self.id = self.month.submit(list(customers), style).id
        settle(self.cluster)
        self.ids = {each["tenant"]: each["id"] for each in self.client.tasks(parent=self.id)}
        self.broken.clear()

    def statuses(self):
        settle(self.cluster)
        found = {each["tenant"] or "run": each["status"] for each in self.client.tasks()}
        return " ".join(f"{name}:{status}" for name, status in sorted(found.items()))


@pytest.fixture
def billing(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield Billing(quorate_cluster, client)


@pytest.fixture
def run(quorate_cluster, command_line):
    return lambda *arguments: command_line.run(*arguments, "--url", quorate_cluster.url)


def advice_in(text):
    return shlex.split(re.search(r": quorate ((?:retry|resume)(?:[-\w ]|'.*?')+)", text)[1])


def test_failed_children_are_seen_and_retried_while_a_sibling_waits(billing, run):
    billing.begin("ann", "bob", "slow")
    assert re.search(r"2 .*bill .*no address", run("errors").stdout)

    done = run(*advice_in(run("retry", billing.id).stderr))

    assert done.stdout == "2 tasks resumed\n"
    assert billing.statuses() == "ann:completed bob:completed run:blocked slow:blocked"
    billing.client.signal(billing.ids["slow"], "go")
    assert "run:completed" in billing.statuses()
    assert sorted(billing.charged) == ["ann", "bob", "slow"]


def test_a_failed_run_completes_when_its_children_are_retried_one_by_one(billing):
    billing.begin("ann", "bob")

    billing.client.retry(billing.ids["ann"])
    assert billing.statuses() == "ann:completed bob:failed run:failed"
    billing.client.retry(billing.ids["bob"])

    assert billing.statuses() == "ann:completed bob:completed run:completed"
    assert sorted(billing.charged) == ["ann", "bob"]


@pytest.mark.parametrize(
    ("customers", "style", "statuses"),
    [
        (["ann"], "catch", "ann:completed run:completed"),
        (["ann", "slow"], "gather", "ann:completed run:blocked slow:blocked"),
    ],
)
def test_the_refusal_of_a_child_names_the_retry_that_helps(
    billing, run, customers, style, statuses
):
    billing.begin(*customers, style=style)

    run(*advice_in(run("retry", billing.ids["ann"]).stderr))

    assert (billing.statuses(), billing.charged) == (statuses, ["ann"])


def test_a_child_with_other_data_keeps_no_sibling_back(billing, run):
    billing.begin("ann", "bob")
    billing.prices["ann"] = 2

    billing.client.retry(billing.id)

    assert billing.statuses() == "ann:failed bob:completed run:failed"
    run(*advice_in(billing.client.task(billing.id)["error"]))
    assert billing.statuses() == "ann:completed bob:completed run:failed"
    assert 'match_steps="number"' in billing.client.task(billing.id)["error"]  # The old price.
    billing.cluster.stop_workers()
    billing.cluster.serve(billing.bill, task("month", match_steps="number")(billing.month.function))
    billing.client.retry(billing.id)
    assert ("run:completed" in billing.statuses(), len(billing.charged)) == (True, 2)


def test_a_retry_for_one_customer_does_not_bill_an_erased_one(billing):
    billing.begin("ann", "slow")
    erasure = billing.client.erase_tenant("slow")
    until(lambda: billing.client.erasure(erasure)["stage"] != "tasks")
    assert billing.statuses() == "ann:failed run:failed"
    listed = billing.client.resume_preview(billing.id)["children"]

    billing.client.retry(billing.id)

    assert [e["status"] for e in listed] == ["erased", "failed"]
    assert billing.statuses() == "ann:completed run:failed"
    assert "was erased" in billing.client.task(billing.id)["error"]


def test_a_whole_request_of_stopped_children_keeps_no_sibling_back(billing):
    billing.prices = dict.fromkeys(["ann", "bob"], "1" * 600_000)  # Each fills a request.
    billing.begin("ann", "bob")
    billing.prices["ann"] = "2" * 600_000

    billing.client.retry(billing.id)

    assert billing.statuses() == "ann:failed bob:completed run:failed"
    assert billing.ids["ann"] in billing.client.task(billing.id)["error"]


def test_a_failed_child_that_is_cancelled_is_left_out_of_the_next_repair(billing, run):
    billing.begin("ann", "bob", "slow")

    run("cancel", "--tenant", "ann", "--status", "failed", "--yes")
    billing.statuses()
    run("resume", "--all")

    assert billing.statuses() == "ann:cancelled bob:completed run:blocked slow:blocked"


def test_a_script_learns_that_its_retry_leaves_a_cancelled_child(billing, run):
    billing.begin("ann", "slow")
    billing.client.cancel(billing.ids["slow"])
    billing.statuses()

    assert "1 cancelled child stays as it is" in run("retry", billing.id).stderr


def test_the_preview_names_the_steps_that_get_a_new_key(billing, run):
    billing.begin("ann")
    preview = "retry", billing.ids["ann"], "--from", "mail", "--dry-run"

    assert "with new keys:  mail#1" in run(*preview, "--new-keys").stdout
    assert "new keys" not in run(*preview).stdout


def test_the_preview_says_that_a_child_that_ran_alone_still_fails_its_parent(billing):
    billing.begin("ann", "slow", style="gather")
    billing.client.retry(billing.ids["ann"], alone=True)
    assert "ann:completed" in billing.statuses()

    assert "parent still gets its failure" in billing.client.resume_preview(billing.id)["warning"]


def test_the_preview_of_a_parent_says_that_a_child_has_compensated(quorate_cluster):
    @task("order")
    async def order(context):
        try:
            await context.signal("go")
        except asyncio.CancelledError:
            await context.step("refund", int)
            raise

    @task("orders")
    async def orders(context):
        await context.step("order", order)

    quorate_cluster.serve(order, orders)
    handle = orders.submit()
    settle(quorate_cluster)
    handle.cancel()
    settle(quorate_cluster)

    assert "may stop its parent" in handle.resume_preview(from_step="cancel")["warning"]


def test_all_advice_after_a_refund_leads_to_the_step_that_was_undone(quorate_cluster, run):
    def invoice():
        raise GiveUp("no address")

    @task("saga")
    async def saga(context):
        try:
            await context.step("charge", int)
            await context.step("invoice", invoice)
        except StepFailed:
            await context.step("refund", int)
            raise

    quorate_cluster.serve(saga)
    failed = saga.submit().ended(timeout=30)

    late = run("retry", failed["id"], "--dry-run", "--from", "invoice", "--new-keys").stdout

    assert "the first step that was undone" in failed["error"]
    left_out = run(*advice_in(run("errors").stderr)).stderr
    assert "name the first step that the compensations have undone" in left_out
    assert re.search(r"stay: +charge#1\n +compensations: +refund#1", late)
    assert "A step that stays does not run again, even if it was undone" in late
