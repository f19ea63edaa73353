"""Workflows keep the promises of `unique`, `key` and dead letters, and reuse no signal silently."""

from __future__ import annotations

import asyncio
import threading
from datetime import timedelta
from functools import partial

import pytest

from quorate import BlockingClient, GiveUp, task
from quorate.cluster.settings import ReplicaSettings
from tests.waiting import until
from tests.worker.steps.trail import settle, started

pytestmark = pytest.mark.slow


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield client


class Stubborn:
    """A plain handler that ignores its cancellation, and runs until the test lets it go."""

    def __init__(self):
        self.has_begun, self.may_end = threading.Event(), threading.Event()

        @task("stubborn")
        def handler(context):
            self.context = context
            self.has_begun.set()
            self.may_end.wait(60)

        self.handler = handler


@pytest.fixture
def stubborn(quorate_cluster):  # noqa: ARG001 - The handler must end before the cluster does.
    stubborn = Stubborn()
    yield stubborn
    stubborn.may_end.set()


@pytest.mark.parametrize("unique", ["unfinished", 3_600])
def test_a_workflow_that_is_being_cancelled_has_no_duplicates(quorate_cluster, unique):
    @task("flow")
    async def flow(context):
        try:
            await context.sleep("wait", 600)
        except asyncio.CancelledError:
            await context.sleep("undo", 60)
            raise

    quorate_cluster.serve(flow)
    dying = flow.using(unique=unique).submit()
    settle(quorate_cluster)

    dying.cancel()
    second, third = (flow.using(unique=unique).submit() for _ in range(2))

    assert dying.id != second.id == third.id


def test_a_plain_task_that_is_being_cancelled_has_no_duplicates(quorate_cluster, stubborn):
    quorate_cluster.serve(stubborn.handler)
    dying = stubborn.handler.using(unique="unfinished").submit()
    assert stubborn.has_begun.wait(30)

    dying.cancel()

    assert stubborn.handler.using(unique="unfinished").submit().id != dying.id


@pytest.mark.parametrize("depth", [pytest.param(1, marks=pytest.mark.long), 2])
@pytest.mark.parametrize("end", ["cancel", "cancel-running", "force", "delete", "return", "fail"])
def test_a_key_is_held_until_all_descendants_have_stopped(
    quorate_cluster, client, stubborn, end, depth
):
    @task("middle")
    async def middle(context):
        await context.step("child", stubborn.handler)

    @task("flow")
    async def flow(context):
        child = context.step("child", stubborn.handler if depth == 1 else middle)
        if end == "cancel-running":
            await context.all([child, context.step("hang", asyncio.Event().wait)])
        await context.first(child, context.signal("stop"))
        if end == "fail":
            raise GiveUp("stopped")

    @task("next")
    async def following():
        return stubborn.may_end.is_set()

    quorate_cluster.serve(flow, middle, stubborn.handler, following)
    parent = flow.using(key="account").submit()
    assert stubborn.has_begun.wait(30)
    until(lambda: end == "cancel-running" or parent.status() == "blocked")
    second = following.using(key="account").submit()

    if end in {"return", "fail"}:
        parent.signal("stop")
        parent.ended(timeout=30)
    elif end == "delete":
        parent.cancel(force=True)
        client.delete_task(parent.id)
    else:
        parent.cancel(force=end == "force")
    until(lambda: stubborn.context.is_cancelled)
    following.submit().result(timeout=30)  # The worker has now handled all earlier leases.

    assert second.task()["waiting_for"] == "key"
    stubborn.may_end.set()
    assert second.result(timeout=30) is True


@pytest.mark.parametrize("kind", ["children", "functions"])
def test_twenty_results_just_below_the_size_of_large_ones_fit(quorate_cluster, kind):
    def text() -> str:
        return "x" * 900_000

    child = task("text")(text)

    @task("flow")
    async def flow(context):
        work = child if kind == "children" else text
        return sum([len(await context.step("text", work)) for _ in range(20)])

    assert started(quorate_cluster, flow, child).result(timeout=30) == 18_000_000


@pytest.fixture
def small_disk(monkeypatch):
    settings = partial(ReplicaSettings, disk_bytes_max=16 << 20)
    monkeypatch.setattr("quorate.testing.cluster.ReplicaSettings", settings)


@pytest.mark.usefixtures("small_disk")
def test_a_workflow_gets_the_results_of_its_children_although_they_fill_the_disk(quorate_cluster):
    sizes = []

    @task("text")
    def text() -> str:
        return "x" * 100_000

    @task("flow")
    async def flow(context):
        texts = await context.all(context.step("text", text) for _ in range(60))
        sizes.append(await context.step("add", sum, list(map(len, texts))))

    started(quorate_cluster, flow, text)

    assert sizes == [6_000_000]


@pytest.mark.parametrize("action", ["retry", "delete_task"])
def test_a_dead_workflow_keeps_its_failed_child(quorate_cluster, client, action):
    @task("charge")
    def charge(amount: int):
        raise GiveUp(f"{amount} declined")

    @task("flow")
    async def flow(context):
        await context.step("charge", charge, 7)

    handle = started(quorate_cluster, flow, charge)
    child = handle.steps()[0]["task_id"]

    quorate_cluster.advance(timedelta(days=3))
    assert "7" in str(client.task(child)["data"])
    getattr(client, action)(handle.id)
    settle(quorate_cluster)

    left = {each["id"] for each in client.tasks()}
    assert left == ({handle.id, child} if action == "retry" else set())


@pytest.fixture
def article(quorate_cluster):
    """A workflow that waits for the approval of a draft. It cannot publish the first one."""
    drafts = iter(range(1, 9))

    def publish(draft, editor):
        if draft == 1:
            raise GiveUp("too long")
        return [draft, editor]

    @task("article")
    async def flow(context):
        await context.signal("topic")
        draft = await context.step("draft", lambda: next(drafts))
        editor = await context.signal("approved", str, timeout=600)
        return await context.step("publish", publish, draft, editor)

    handle = started(quorate_cluster, flow)
    handle.signal("topic")
    settle(quorate_cluster)
    return handle


def test_a_retry_from_a_step_names_the_signals_that_it_reuses(article):
    article.signal("approved", "ann")
    article.ended(timeout=30)

    retried = article.retry(from_step="draft#1", keep_keys=False, signals="keep")

    assert retried["reused_signals"] == ["signal:approved#1"]
    assert article.result(timeout=30) == [2, "ann"]


@pytest.mark.parametrize("approval", ["ann", 5])
def test_a_retry_that_discards_signals_waits_for_a_new_approval(quorate_cluster, article, approval):
    article.signal("approved", approval)
    article.ended(timeout=30)
    assert article.later_signals("draft") == ["signal:approved#1"]

    retried = article.retry(from_step="draft#1", keep_keys=False)
    settle(quorate_cluster)

    assert (retried["discarded_signals"], article.status()) == (["signal:approved#1"], "blocked")
    article.signal("approved", "bob")
    assert article.result(timeout=30) == [2, "bob"]
