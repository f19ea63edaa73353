"""Output, progress and checkpoints have the types that `@task` declares, also encrypted ones."""

import asyncio
import threading
from datetime import date

import pytest
from pydantic import BaseModel

from quorate import Context, Encrypted, EncryptionError, TaskFailed, decrypt, task
from quorate.cli.checking.judging import judge_data
from quorate.cli.checking.local_run import Program
from tests.encryption import bank
from tests.encryption.judge import KEY, MARKER, WRONG_KEY, opened, shows
from tests.encryption.test_tasks import refusal_of
from tests.waiting import until

pytestmark = pytest.mark.slow


class State(BaseModel):
    day: date
    note: Encrypted[str]


STATE = State(day=date(2030, 1, 2), note=MARKER)


@task(
    "resumed", output=State, progress=Encrypted[date], checkpoint=State, backoff={"initial": 0.001}
)
def resumed(context: Context) -> Encrypted[str]:
    if context.last_checkpoint is None:
        context.checkpoint(STATE)
        raise OSError(f"lost {MARKER}")
    context.progress(context.last_checkpoint.day)
    context.emit(context.last_checkpoint)
    return context.last_checkpoint.note


def test_both_sides_see_the_types_and_the_cluster_sees_no_secret(quorate_cluster, client):
    quorate_cluster.serve(resumed)

    handle = resumed.submit()

    assert list(handle.output()) == list(client.handle(handle.id, resumed).output()) == [STATE]
    for seen in (handle.task(), handle.ended(), list(handle.watch())[-1]):
        assert (seen["last_progress"], seen["checkpoint"]) == (STATE.day, STATE)
    stored, (output,) = client.task(handle.id), client.handle(handle.id).output()
    assert (output["day"], opened(output["note"])) == ("2030-01-02", MARKER)
    assert opened(stored["last_progress"]) == "2030-01-02"
    assert opened(stored["checkpoint"]["checkpoint"]["note"]) == MARKER
    assert decrypt(output)["note"] == MARKER
    assert not shows([stored, client.task_events(handle.id)])


async def test_an_async_reader_gets_the_types(quorate_cluster):
    quorate_cluster.serve(resumed)

    assert [each async for each in (await resumed.asubmit()).output()] == [STATE]


def test_a_chat_restarts_with_encrypted_state_in_every_replay(quorate_cluster, client):
    quorate_cluster.serve(bank.chat, bank.answer, replay=True)

    handle = bank.chat.submit()
    for turn in "12":
        handle.signal(bank.said, MARKER + turn)

    assert handle.result(timeout=60) == [MARKER + "1", MARKER + "2"]
    turns = [f"{who}: {MARKER}{turn}" for turn in "12" for who in ("child", "step")]
    assert list(handle.output()) == [*turns, "bye"]
    assert client.task(handle.id)["warnings"] == []


@pytest.mark.parametrize("lacks", ["the key", "a field"])
def test_a_worker_that_cannot_read_the_checkpoint_uses_no_attempt(
    quorate_cluster, client, use_keys, lacks
):
    class Other(State):
        number: int

    @task("flow", checkpoint=State)
    async def flow(context: Context) -> int:
        if context.last_checkpoint is None:
            context.restart(STATE)
        await context.signal("go")
        return len(context.last_checkpoint.note)

    declared, message = {
        "the key": (State, "the checkpoint cannot be decrypted"),
        "a field": (Other, "number: Field required"),
    }[lacks]
    changed = task("flow", checkpoint=declared)(flow.function)
    quorate_cluster.serve(flow)
    handle = client.handle(flow.submit().id)
    until(lambda: handle.status() == "blocked")
    quorate_cluster.stop_workers()

    use_keys(WRONG_KEY if lacks == "the key" else KEY)
    (finding,) = judge_data(Program({"flow": changed}), handle.task())
    quorate_cluster.serve(changed)
    handle.signal("go")

    assert message in finding.text
    assert message in refusal_of(handle)
    assert not shows(handle.task())
    quorate_cluster.stop_workers()
    use_keys(KEY)
    quorate_cluster.serve(flow)
    quorate_cluster.advance(60)
    assert handle.result(timeout=60) == len(MARKER)


def test_a_checkpoint_from_before_the_declaration_is_converted(quorate_cluster):
    async def flow(context: Context) -> str:
        if context.last_checkpoint is None:
            context.restart(STATE.model_dump(mode="json"))
        await context.signal("go")
        return repr(context.last_checkpoint.day)

    quorate_cluster.serve(task("flow")(flow))
    handle = task("flow")(flow).submit()
    until(lambda: handle.status() == "blocked")
    quorate_cluster.stop_workers()
    quorate_cluster.serve(task("flow", checkpoint=State)(flow))
    handle.signal("go")

    assert handle.result(timeout=60) == repr(STATE.day)


def test_a_reader_without_the_key_gets_an_error(quorate_cluster, use_keys):
    quorate_cluster.serve(bank.answer)
    handle = bank.answer.submit(MARKER)
    handle.result(timeout=60)
    use_keys()

    with pytest.raises(EncryptionError, match="'one' is needed"):
        list(handle.output())


def test_what_a_thread_of_the_handler_emits_is_masked(quorate_cluster):
    @task("stream", output=Encrypted[str], max_attempts=1)
    def stream(context: Context) -> None:
        thread = threading.Thread(target=context.emit, args=(MARKER,))
        thread.start()
        thread.join()
        raise ValueError(MARKER)

    quorate_cluster.serve(stream)

    assert stream.submit().ended(timeout=60)["error"] == "ValueError: ***"


def test_a_value_that_does_not_fit_fails_without_being_shown(quorate_cluster):
    @task("wrong", output=Encrypted[date], max_attempts=1)
    def wrong(context: Context) -> None:
        context.emit(MARKER)

    quorate_cluster.serve(wrong)

    with pytest.raises(TaskFailed, match=r"TypeError: the output must be datetime\.date") as failed:
        wrong.submit().result(timeout=60)
    assert not shows(failed.value.task)


@pytest.mark.parametrize("how", ["forwarded", "called"])
def test_encrypted_output_cannot_be_mixed_with_that_of_a_clear_handler(quorate_cluster, how):
    @task("clear")
    def clear(context: Context) -> None:
        context.emit(MARKER)

    @task("forwarded", output=Encrypted[str], max_attempts=1)
    async def forwarded(context: Context) -> None:
        await context.step("child", clear.using(forward_output=True))

    @task("called", max_attempts=1)
    def called(context: Context) -> None:
        bank.answer(context, MARKER)

    quorate_cluster.serve(clear, forwarded, called)
    handle = {"forwarded": forwarded, "called": called}[how].submit()

    with pytest.raises(TaskFailed, match=r"declare (the same )?output=…"):
        next(handle.output())


async def test_a_context_of_a_test_gets_the_values_themselves():
    emitted, progress = [], []
    context = Context(
        signals={bank.said: [MARKER]}, on_emit=emitted.append, on_progress=progress.append
    )

    with pytest.raises(asyncio.CancelledError):
        await bank.chat(context)

    assert emitted == [f"child: {MARKER}", f"step: {MARKER}"]
    assert progress == [bank.Customer("Ada", MARKER)]
    assert context.last_checkpoint == bank.Conversation(1, [MARKER])


def test_a_value_in_place_of_a_type_is_refused():
    with pytest.raises(TypeError, match="progress of @task must be a type, such as str, not True"):
        task(progress=True)
