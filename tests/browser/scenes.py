"""The workflows that the pages show. `test_scenes.py` sets up each without a browser."""

import asyncio
from collections import Counter
from datetime import timedelta

from quorate import Context, StepFailed, task
from tests.browser.troubles import LONG
from tests.browser.visits import HOSTILE
from tests.runs_by_hand import child, run_next
from tests.waiting import until

CHARGE = "charge " + HOSTILE.replace(":", "").replace("#", "").replace("/", "")[:-1]


class Bank:
    """It books each key once, and loses its answers while it is `broken`."""

    def __init__(self, cluster):
        self.cluster, self.booked, self.broken = cluster, {}, {"charge"}

        def call(context, name):
            self.booked[context.step_key] = name
            if name in self.broken:
                raise ConnectionError("the bank answered 500")

        @task("order", max_attempts=1)
        async def order(context):
            try:
                await context.step("reserve", call, context, "reserve")
                await context.step(CHARGE, call, context, "charge")
            except Exception:
                raise  # A failure is left for a person.
            except BaseException:
                await context.step("refund", call, context, "refund")
                raise

        @task("month")
        async def month(context):
            await context.step("ann", order)

        cluster.serve(order, month)

    def settle(self):
        self.cluster.run_until_idle(raise_failures=False)
        return Counter(self.booked.values())

    def owe_a_refund(self, client):
        """Returns an order that was cancelled, and whose refund has failed."""
        self.broken.add("refund")
        order = client.submit("order")
        self.settle()
        order.cancel()
        self.settle()
        self.broken = set()
        return order


class Incident:
    """While the bank is down, six tasks and workflows retry, and six have failed."""

    def __init__(self, cluster, client):
        self.is_down, self.reserved = True, Counter()

        @task("charge", backoff=LONG)
        async def charge(order: int) -> None:
            self.pay(order)

        @task("checkout", backoff=LONG)
        async def checkout(context: Context, order: int, by_child: bool) -> None:
            await context.step("reserve", self.reserve, order)
            pay = charge.using(max_attempts=1) if by_child else self.pay
            paying = context.step("pay", pay, order)
            await (asyncio.gather(paying, context.signal("go")) if order == 5 else paying)

        cluster.serve(charge, checkout)
        self.handles = [
            *(charge.using(max_attempts=1 + n % 2, tenant="acme").submit(n) for n in range(6)),
            *(checkout.using(max_attempts=1 + n % 2).submit(n, by_child=n == 0) for n in range(6)),
        ]
        last = self.handles[-1]
        until(lambda: client.task(last.id)["status"] == "retrying")
        last.signal("go")  # The workflow replays, and is then blocked during its backoff.
        until(lambda: client.task(last.id)["status"] == "blocked")

    def reserve(self, order):
        self.reserved[order] += 1

    def pay(self, order):
        if self.is_down:
            raise ConnectionError(f"the bank answered HTTP 503 for order {order}")


def order_with_all_steps(cluster, client):
    """The id of a task with steps of every kind. It waits for a signal."""
    task_id = client.submit("order", depends_on=[client.submit("quote")], notify="alert").id
    cluster.advance(60)
    run_next(client, "quote")
    labels = [child(f"label#{number}", "label") for number in (1, 2, 3)]
    raised = {"type": HOSTILE, "traceback": HOSTILE, "attributes": {HOSTILE: HOSTILE}}
    run_next(
        client,
        "order",
        {"name": "reserve#1", "result": {"shelf": HOSTILE}},
        {"name": f"{HOSTILE}{'w' * 80}#1", "error": HOSTILE, "exception": raised},
        *labels,
        {"name": "timeout:ok?/#1", "sleep": 86_400},
        until=["signal:ok?/#1"],
    )
    cluster.advance(120)
    run_next(client, "label", error="out of paper")
    run_next(client, "label", child("print#1", "print"), until=["print#1"])
    client.signal(task_id, "note", HOSTILE)
    run_next(client, "order", until=["signal:ok?/#1"])  # That signal has woken it.
    cluster.advance(60)
    return task_id


def compensated_saga(cluster, client):
    """A workflow that has got new inputs in a resume, and has then failed and compensated."""
    name = HOSTILE.replace(":", "").replace("#", "")

    @task("saga", max_attempts=1)
    async def saga(context):
        await context.step(name, bool, context.deliveries > 1)
        await context.sleep("rest", 1)
        try:
            await context.step("charge", divmod, 1, 0)
        finally:
            await context.step("release", int)

    cluster.serve(saga)
    handle = client.submit(saga)
    assert handle.ended()["error"].startswith("steps_changed")
    handle.resume(accept=[f"{name}#1"])  # This leaves a warning.
    cluster.advance(2)
    return handle


def parent_of_a_compensated_child(cluster, client):
    """It has failed again after a resume. Only starting the child over completes it."""
    divisors = [0, 1]

    @task("saga", max_attempts=1)
    async def saga(context: Context) -> None:
        try:
            await context.step("charge", lambda: 1 / divisors.pop(0))
        except StepFailed:
            await context.step("release", int)
            raise

    @task("order")
    async def order(context: Context) -> None:
        await context.step("pay", saga)

    cluster.serve(order, saga)
    handle = client.submit(order)
    handle.ended(timeout=30)
    handle.resume()
    handle.ended(timeout=30)
    return handle


@task("expenses.review")
async def review(context):
    await context.step("ask", int)
    return await context.signal("approval", timeout=timedelta(days=2))


def waiting_workflows(cluster, client):
    """Workflows that wait at steps of several kinds. Returns those that wait for an approval."""
    for type_, name in ("orders.fulfil", "cool-off"), ("w" * 120, f"{HOSTILE}{'w' * 90}"):
        client.submit(type_)
        run_next(client, type_, {"name": f"{name}#1", "sleep": 3_600}, until=[f"{name}#1"])
    client.submit(HOSTILE)
    run_next(client, HOSTILE, until=[f"signal:{HOSTILE}#1"])
    album = client.submit("albums.publish")
    children = [child(f"resize#{number}", "resize") for number in range(1, 61)]
    run_next(client, "albums.publish", *children, until=[each["name"] for each in children])
    client.submit("albums.announce", depends_on=[album])
    cluster.serve(review)
    handles = [review.submit() for _ in range(3)]
    cluster.run_until_idle()
    return handles
