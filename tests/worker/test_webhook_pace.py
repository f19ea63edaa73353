"""A receiver that is silent, or asks for a rest, holds up no other task and loses no webhook."""

import asyncio
import contextlib
import random
from collections import Counter

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from quorate import Client, Context, TaskFailed, task, webhook
from quorate.protocol.wire.ids import new_id
from quorate.worker import webhook_pace, webhooks
from quorate.worker.webhook_pace import Pace
from tests.waiting import wait_until
from tests.worker.working import working

SOON = {"initial": 0.01, "multiplier": 1}
ACCEPTED, SILENCE = (204, None), None


@task("ordinary")
async def ordinary():
    pass


class Scene:
    """A real worker with four slots, and a receiver that gives `answers` and then `usual`."""

    def __init__(self, cluster_url, stack):
        self.cluster_url, self.stack = cluster_url, stack
        self.answers, self.usual, self.received, self.path = [], ACCEPTED, [], new_id()
        self.is_back = asyncio.Event()

    async def answer(self, request):
        self.received.append((await request.json())["data"])
        answer = self.answers.pop(0) if self.answers else self.usual
        if answer is SILENCE:
            await self.is_back.wait()
        status, after = answer or ACCEPTED
        return web.Response(status=status, headers={"retry-after": after} if after else {})

    def hook(self, name="hook", **options):
        url = str(self.server.make_url(self.path))
        return webhook(name, url=url, secrets=["a" * 32], **{"backoff": SOON} | options)

    async def serve(self, *handlers):
        worker = working(self.cluster_url, ordinary, *handlers, slots=4, drain_seconds=0)
        await self.stack.enter_async_context(worker)

    async def send(self, hook, numbers):
        return await self.client.submit_many(map(hook.submission, numbers))

    async def until_deferred(self, count):
        async def are_deferred():
            tasks = [each async for each in self.client.tasks(status="retrying")]
            return len(tasks) >= count and tasks

        await wait_until(are_deferred, what="the deferrals")
        return await are_deferred()


@pytest.fixture
async def scene(quorate_cluster, monkeypatch):
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setattr(webhook_pace, "DELAY_SECONDS_MIN", 0.05)
    async with contextlib.AsyncExitStack() as stack:
        scene = Scene(quorate_cluster.url, stack)
        scene.server = await stack.enter_async_context(RawTestServer(scene.answer))
        scene.client = await stack.enter_async_context(Client(quorate_cluster.url))
        yield scene
        scene.is_back.set()


async def results(handles):
    ends = (each.result(timeout=60) for each in handles)
    return await asyncio.gather(*ends, return_exceptions=True)


@pytest.mark.long
async def test_a_silent_receiver_of_several_types_takes_one_slot(scene):
    hooks = [scene.hook(f"hook{number}", timeout=3_600, max_attempts=1) for number in range(4)]
    scene.usual = SILENCE
    await scene.serve(*hooks)
    await results(await scene.send(hooks[0].using(timeout=2), ["first"]))

    handles = [each for hook in hooks for each in await scene.send(hook, range(5))]
    await (await scene.client.submit(ordinary)).result(timeout=30)
    sent_meanwhile = len(scene.received) - 1
    scene.is_back.set()

    assert sent_meanwhile <= 1
    assert await results(handles) == [None] * 20


@pytest.mark.long
async def test_a_dead_receiver_leads_to_dead_letters_that_were_all_sent(scene, monkeypatch):
    monkeypatch.setattr(webhook_pace, "PATIENCE_SECONDS", 0)
    scene.usual = (503, "1")
    await scene.serve(hook := scene.hook(max_attempts=3))

    ends = await results(await scene.send(hook, range(6)))

    assert {(type(each), "status 503" in str(each)) for each in ends} == {(TaskFailed, True)}
    assert set(scene.received) == set(range(6))
    assert len(scene.received) < 6 * 3


@pytest.mark.long
async def test_nothing_is_sent_during_the_rest_that_a_receiver_asks_for(scene):
    scene.answers = [(429, "3600")]
    await scene.serve(hook := scene.hook())
    await scene.send(hook, ["first"])
    await scene.until_deferred(1)

    await scene.send(hook, range(100))
    tasks = await scene.until_deferred(101)

    assert scene.received == ["first"]
    assert Counter(each["attempts"] for each in tasks) == {0: 100, 1: 1}
    assert len({each["retry_at"][:19] for each in tasks}) > 3  # They return in different seconds.


@pytest.mark.long
@pytest.mark.parametrize(
    ("answer", "requests"), [((429, None), 4), ((503, "0.1"), 4), ((503, None), 1), ((500, "0"), 1)]
)
async def test_a_limited_rate_uses_no_attempt_for_a_while(scene, monkeypatch, answer, requests):
    monkeypatch.setattr(webhooks, "FREE_RUNS_MAX", 3)
    scene.answers, scene.usual = [ACCEPTED], answer
    await scene.serve(hook := scene.hook(max_attempts=1))

    for data in ("accepted", "refused"):
        await results(await scene.send(hook, [data]))

    assert scene.received == ["accepted", *["refused"] * requests]


@pytest.mark.long
async def test_a_refused_delivery_returns_after_those_that_it_has_held_up(scene):
    scene.answers = [ACCEPTED, (429, "3600")]
    await scene.serve(hook := scene.hook())
    await results(await scene.send(hook, ["accepted"]))
    await scene.send(hook, ["refused"])
    await scene.until_deferred(1)

    await scene.send(hook, range(10))
    tasks = await scene.until_deferred(11)

    assert max(tasks, key=lambda each: each["retry_at"])["data"] == "refused"


@pytest.mark.long
async def test_a_call_from_another_handler_is_not_deferred(scene):
    @task("caller")
    async def caller(context: Context):
        await hook(context, "direct")

    scene.answers = [(429, "3600")]
    await scene.serve(hook := scene.hook(), caller)
    await scene.send(hook, ["first"])
    await scene.until_deferred(1)

    await (await scene.client.submit(caller)).result(timeout=30)

    assert scene.received == ["first", "direct"]


def test_a_late_success_does_not_end_a_rest():
    pace = Pace()

    pace.rest(0, 60, "busy")
    pace.accepted(1)

    assert [pace.may_send(59, "a"), pace.may_send(60, "a")] == [False, True]


def test_a_dead_receiver_takes_a_fifth_of_a_slot():
    pace, now, requests = Pace(), 0, 0

    while (now := now + 1) < 36_000:
        if pace.may_send(now, str(now)):
            now, requests = now + 15, requests + 1
            pace.failed_slowly(now, str(now), 15, "silent")

    assert (round(requests * 15 / now, 1), pace.is_down) == (0.2, True)


def test_messages_that_always_hang_hold_up_only_each_other():
    pace = Pace()
    for name in ("bad", "worse"):
        pace.failed_slowly(15, name, 15, "silent")
    pace.accepted(16)

    for now in range(100, 2_000, 100):
        assert pace.may_send(now, "bad")
        with pace.sending("bad"):
            assert [pace.may_send(now, "good"), pace.may_send(now, "worse")] == [True, False]
        pace.failed_slowly(now, "bad", 15, "silent")

        assert [pace.may_send(now, "good"), pace.may_send(now, "worse")] == [True, False]
    assert not pace.is_down


def test_a_large_backlog_returns_within_five_minutes_of_the_rest(monkeypatch):
    monkeypatch.setattr(random, "random", random.Random(1).random)
    pace = Pace()
    pace.rest(0, 60, "busy")

    by_minute = Counter((pace.defer(0, "a") - 0.1) // 60 for _ in range(10_000))

    assert (max(by_minute), round(max(by_minute.values()), -3)) == (5, 2_000)
