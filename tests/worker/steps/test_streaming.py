"""Readers get each value of a workflow once, although its handler runs several times."""

import asyncio
from itertools import islice

import pytest

from quorate import Context, QuorateError, task
from quorate.client.following import _Received
from tests.worker.steps import streaming
from tests.worker.steps.trail import settle, started

TEXT = ["hello", *(f"{turn}{part}" for turn in range(100) for part in "ab"), "bye"]


@pytest.mark.slow
@pytest.mark.parametrize("processes", [False, True])
def test_only_the_values_of_a_step_that_runs_again_are_replaced(quorate_cluster, processes):
    quorate_cluster.serve(streaming, slots=1, processes=processes)
    handle = streaming.agent.submit()
    notices = []
    rewinding = handle.output(on_rewind=notices.append)
    restarting = handle.output(on_restart=lambda: notices.append("restart"))
    for reader in (rewinding, restarting):
        assert list(islice(reader, 103)) == [*TEXT[:102], "cut off"]

    settle(quorate_cluster)
    quorate_cluster.advance(700)
    settle(quorate_cluster)
    handle.signal("done")

    assert (list(rewinding), list(restarting)) == (TEXT[101:], TEXT)
    assert notices == [2, "restart"]


def test_a_restart_keeps_the_output_and_a_replay_adds_none(quorate_cluster):
    @task("counts")
    async def counts(context: Context) -> None:
        count = context.last_checkpoint or 0
        context.emit(count)
        await context.step("say", context.emit, "said")
        if count < 2:
            context.restart(count + 1)

    handle = started(quorate_cluster, counts, replay=True)

    assert list(handle.output()) == [0, "said", 1, "said", 2, "said"]


def test_a_branch_that_never_stops_emitting_does_not_keep_a_step_unsaved(quorate_cluster):
    @task("chatters")
    async def chatters(context: Context) -> str:
        async def chatter() -> None:
            while True:
                context.emit(".")
                await asyncio.sleep(0)

        return (await context.first(context.step("a", chatter), context.step("b", int))).name

    assert started(quorate_cluster, chatters).result() == "b#1"


def test_a_reader_is_not_told_to_discard_values_that_it_has_missed():
    received = _Received()
    received.advance(2, missed=0)
    received.advance(3, missed=10)

    assert [received.rewind(5), received.rewind(9), received.rewind(1)] == [3, 1, 1]


@pytest.mark.slow
@pytest.mark.usefixtures("quorate_cluster")
def test_watch_yields_when_only_the_steps_change():
    handle = streaming.agent.submit()
    changes = handle.watch()
    assert next(changes)["step_counts"] is None

    handle.signal("done")

    assert next(changes)["step_counts"]["completed"] == 1


@task("model", backoff={"initial": 600})
def model(context: Context, prompt: str) -> None:
    context.emit(prompt)
    if context.attempt == 1 and prompt == "hard":
        raise ConnectionError
    context.emit("answer")


@task("chat")
async def chat(context: Context, prompt: str, forwards=True) -> None:
    context.emit("before")
    await context.step("hidden", model, "secret")
    await context.step("ask", model.using(forward_output=forwards), prompt)
    context.emit("after")


@pytest.mark.slow
def test_a_reader_of_a_workflow_follows_a_child_through_its_retry(quorate_cluster):
    quorate_cluster.serve(chat, model, slots=1)
    rewinds = []
    reader = chat.submit("hard").output(on_rewind=rewinds.append)
    assert list(islice(reader, 2)) == ["before", "hard"]

    settle(quorate_cluster)
    quorate_cluster.advance(700)

    assert (list(reader), rewinds) == (["hard", "answer", "after"], [1])


def test_a_child_forwards_its_output_without_a_cluster_too():
    values = []

    asyncio.run(chat(Context(on_emit=values.append), "easy"))

    assert values == ["before", "easy", "answer", "after"]


@pytest.mark.slow
def test_only_a_child_can_forward_its_output_and_only_with_a_boolean(quorate_cluster):
    quorate_cluster.serve(chat, model)

    with pytest.raises(QuorateError, match=r"forward_output.* only be given for a child task"):
        chat.using(forward_output=True).submit("easy")
    with pytest.raises(QuorateError, match=r"forward_output.* true or false"):
        chat.submit("easy", "yes").result()
