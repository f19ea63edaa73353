"""The outcome of a handler's run, however it ends."""

from __future__ import annotations

import asyncio
import gc
import json
import logging
import sys
import threading
from contextlib import contextmanager
from dataclasses import fields
from typing import Any

import msgpack
import pytest

from quorate.base.values.constants import LARGE_BYTES_MAX
from quorate.worker import executor
from quorate.worker.context import Context, GiveUp, NotStarted
from quorate.worker.executor import HandlerRun
from quorate.worker.handler import Handler
from quorate.worker.outcomes import (
    STOPPED,
    Completed,
    Failed,
    HandlerExitedError,
    Outcome,
    UnreportableError,
)
from quorate.worker.processes.process_pool import Processes
from quorate.worker.tasks import task
from tests.worker import process_handlers


@task("double")
def double(_context: Context, number: int) -> int:
    return number * 2


@task("double_async")
async def double_async(_context: Context, number: int) -> int:
    return number * 2


@task("broken")
def broken(_context: Context, message: str) -> None:
    raise ValueError(message)


@task("hopeless")
async def hopeless(_context: Context, message: str) -> None:
    raise GiveUp(message)


@task("exits")
def exits(_context: Context, status: int) -> None:
    sys.exit(status)


@task("exits_async")
async def exits_async(_context: Context, status: int) -> None:
    sys.exit(status)


@task("for_ever")
async def for_ever(_context: Context, begun: asyncio.Event) -> None:
    begun.set()
    await asyncio.Event().wait()


@task("until_cancelled")
def until_cancelled(context: Context, begun: threading.Event) -> str:
    begun.set()
    context.cancelled.wait(timeout=10)
    return "what was done so far"


class Ear:
    """Records the progress and the outcome of one run."""

    def __init__(self) -> None:
        self.told: list[Any] = []
        self.outcome: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()

    def on_progress(self, _token: int, value: Any) -> None:
        self.told.append(value)

    def on_outcome(self, _token: int, outcome: Outcome) -> None:
        self.outcome.set_result(outcome)


class Begun:
    """A run with everything that it needs."""

    def __init__(self, handler, payload, progress=None, middleware=()):
        self.processes = Processes("test")
        self.ear = Ear()
        self.run = HandlerRun(
            handler,
            {
                "id": "a",
                "type": handler.name,
                "queue": "default",
                "attempt": 1,
                "max_attempts": 4,
                "deliveries": 1,
                "lease_token": 7,
                "meta": {},
                "traceparent": None,
                "data": payload,
                "progress": progress,
            },
            processes=self.processes,
            listener=self.ear,
            middleware=middleware,
        )

    async def outcome(self) -> Outcome:
        """Start the run and wait for its outcome."""
        self.run.start()
        return await self.ended()

    async def ended(self) -> Outcome:
        """Wait for the outcome, and for the end of the run's process."""
        async with asyncio.timeout(20):
            try:
                return await self.ear.outcome
            finally:
                await self.processes.close()


def run_of(handler: Handler[..., Any], payload: Any, progress: Any = None) -> Begun:
    return Begun(handler, payload, progress)


@pytest.mark.parametrize("handler", [double, double_async])
async def test_a_returned_value_is_the_result(handler: Handler[..., Any]) -> None:
    assert await run_of(handler, 21).outcome() == Completed(42)


async def test_an_exception_is_a_failure_worth_another_try() -> None:
    assert await run_of(broken, "no luck").outcome() == Failed("ValueError: no luck", retry=True)


async def test_giving_up_is_a_failure_for_good() -> None:
    assert await run_of(hopeless, "no use").outcome() == Failed("no use", retry=False)


async def test_data_that_does_not_fit_starts_no_handler() -> None:
    @task("pair")
    def pair(_context: Context, left: int, right: int) -> int:
        return left + right

    outcome = await run_of(pair, {"left": 1}).outcome()

    assert outcome == Failed("pair: missing a required argument: 'right'", started=False)


@task("ends_early")
def ends_early(_context: Context, rows: list[int]) -> int:
    return next(iter(rows))


@task("ends_early_async")
async def ends_early_async(_context: Context, rows: list[int]) -> int:
    return next(iter(rows))


@pytest.mark.slow
@pytest.mark.parametrize(
    "handler", [ends_early, ends_early_async, process_handlers.ends_early], ids=lambda one: one.name
)
async def test_a_stray_stop_iteration_is_a_failure_as_any_other(
    handler: Handler[..., Any], caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG, "quorate.worker")

    outcome = await run_of(handler, []).outcome()

    assert isinstance(outcome, Failed)
    assert "StopIteration" in outcome.error
    assert outcome.retry
    assert handler.in_process or "return next(iter(rows))" in caplog.text


async def test_an_error_that_cannot_even_be_told_is_a_failure_as_any_other() -> None:
    class Mute(Exception):
        def __str__(self) -> str:
            raise KeyError("no words")

    @task("mute")
    async def mute(_context: Context, _data: Any) -> None:
        raise Mute

    outcome = await run_of(mute, None).outcome()

    assert outcome == Failed("Mute: no message, because the exception's __str__ raised KeyError")


@pytest.mark.parametrize("handler", [exits, exits_async])
async def test_a_handler_that_exits_ends_its_task_alone(handler: Handler[..., Any]) -> None:
    assert await run_of(handler, 3).outcome() == Failed("HandlerExitedError: sys.exit(3)")


async def test_a_handler_that_raises_what_an_interrupt_does_ends_its_task_alone() -> None:
    @task("interrupted")
    async def interrupted(_context: Context, _data: Any) -> None:
        raise KeyboardInterrupt

    outcome = await run_of(interrupted, None).outcome()

    assert outcome == Failed("HandlerExitedError: KeyboardInterrupt")


async def test_a_stopped_async_run_is_cancelled() -> None:
    begun = asyncio.Event()
    one = run_of(for_ever, begun)
    one.run.start()
    await begun.wait()

    one.run.stop()

    assert await one.ended() == STOPPED


class Careful:
    """A handler that cleans up when it is stopped. The test decides when the cleanup ends."""

    def __init__(self) -> None:
        self.begun = asyncio.Event()
        self.is_ending = asyncio.Event()
        self.may_end = asyncio.Event()

        @task("careful")
        async def careful(_context: Context, _data: Any) -> str:
            self.begun.set()
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                self.is_ending.set()
                await self.may_end.wait()
            return "ended well"

        self.handler = careful

    async def stopped(self) -> Begun:
        """A run that was told to stop and is now cleaning up."""
        one = run_of(self.handler, None)
        one.run.start()
        await self.begun.wait()
        one.run.stop()
        await self.is_ending.wait()
        return one


async def test_being_asked_again_to_stop_does_not_interrupt_how_a_handler_ends() -> None:
    careful = Careful()
    one = await careful.stopped()

    one.run.stop()
    careful.may_end.set()

    assert await one.ended() == Completed("ended well")


async def test_a_worker_that_ends_lets_a_handler_end_well() -> None:
    careful = Careful()
    one = await careful.stopped()

    abandoning = asyncio.create_task(one.run.abandon())
    asyncio.get_running_loop().call_soon(careful.may_end.set)
    await abandoning

    assert await one.ended() == Completed("ended well")


async def test_a_handler_that_catches_its_cancellation_does_not_hold_its_worker(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(executor, "END_SECONDS", 0.1)
    cancellations = 0

    @task("deaf")
    async def deaf(_context: Context, begun: asyncio.Event) -> None:
        nonlocal cancellations
        begun.set()
        while cancellations < 3:
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                cancellations += 1

    begun = asyncio.Event()
    one = run_of(deaf, begun)
    one.run.start()
    await begun.wait()

    async with asyncio.timeout(30):
        await one.run.abandon()

    assert isinstance(await one.ended(), Failed)
    assert cancellations == 1


async def test_what_a_thread_returns_after_it_was_told_to_stop_is_no_result() -> None:
    begun = threading.Event()
    one = run_of(until_cancelled, begun)
    one.run.start()
    await asyncio.to_thread(begun.wait)

    one.run.stop()

    assert await one.ended() == STOPPED


async def test_the_result_of_a_thread_that_never_learnt_of_its_stop_counts():
    may_end = threading.Event()
    one = run_of(task("unaware")(lambda _context: may_end.wait(10)), None)
    one.run.start()

    one.run.stop()
    may_end.set()

    assert await one.ended() == Completed(True)


async def test_a_cancelled_error_from_inside_a_handler_is_a_failure_as_any_other(caplog):
    @task("awaits_cancelled")
    async def awaits_cancelled(_context):
        cancelled = asyncio.get_running_loop().create_future()
        cancelled.cancel()
        await cancelled

    outcome = await run_of(awaits_cancelled, None).outcome()

    assert outcome.error.startswith("HandlerCancelledError: the handler raised CancelledError")
    assert "await cancelled" in outcome.exception["traceback"]
    assert outcome.error in caplog.text


async def test_a_run_stopped_before_it_began_never_begins() -> None:
    one = run_of(broken, "must not run")
    one.run.stop()

    assert await one.outcome() == STOPPED


async def test_a_blocked_thread_does_not_hold_up_the_loop() -> None:
    begun = threading.Event()
    one = run_of(until_cancelled, begun)
    one.run.start()
    await asyncio.to_thread(begun.wait)

    assert await run_of(double_async, 4).outcome() == Completed(8)

    one.run.stop()
    await one.ended()


@task("far")
async def far(context: Context, steps: int) -> Any:
    rows: list[int] = []
    for step in range(steps):
        rows.append(step)
        context.progress(rows)
    context.checkpoint(steps)
    context.progress("nearly")
    return context.last_checkpoint


async def test_what_a_run_told_is_as_it_was_then() -> None:
    one = run_of(far, 2)

    await one.outcome()

    assert one.ear.told == [
        [0],
        [0, 1],
        {"progress": [0, 1], "checkpoint": 2},
        {"progress": "nearly", "checkpoint": 2},
    ]


async def test_a_run_is_given_the_checkpoint_of_an_earlier_one_and_keeps_it() -> None:
    one = run_of(far, 1, {"progress": 0.5, "checkpoint": [7]})

    assert await one.outcome() == Completed([7])
    assert one.ear.told[0] == {"progress": [0], "checkpoint": [7]}


@pytest.mark.parametrize("shown", [0.5, {"percent": 3}, {"checkpoint": 1, "more": 2}, None])
async def test_progress_that_was_only_shown_is_no_checkpoint(shown: Any) -> None:
    assert await run_of(far, 0, shown).outcome() == Completed(None)


UNSPEAKABLE = {
    "an object": object(),
    "an iterator": iter([1]),
    "a list as a key": {(1, 2): "a"},
    "keys with the same text": {1: "a", "1": "b"},
    "a number beyond 64 bits": 1 << 70,
    "too deep": json.loads("[" * 64 + "]" * 64),  # The limit is 64 levels, and the report adds one.
    "half a character": "\ud800",
    "another's type": msgpack.Timestamp(1, 2),
    "too large": bytes(LARGE_BYTES_MAX),
}


@pytest.mark.parametrize("value", UNSPEAKABLE.values(), ids=UNSPEAKABLE)
async def test_a_result_that_the_cluster_would_not_keep_is_a_failure_for_good(value: Any) -> None:
    @task("mumble")
    async def mumble(_context: Context, _data: Any) -> Any:
        return value

    outcome = await run_of(mumble, None).outcome()

    assert isinstance(outcome, Failed)
    assert outcome.error.startswith("the result cannot be reported: ")
    assert not outcome.retry


@pytest.mark.parametrize("value", UNSPEAKABLE.values(), ids=UNSPEAKABLE)
async def test_progress_that_the_cluster_would_not_keep_is_the_handler_s_own_error(
    value: Any,
) -> None:
    @task("mumble")
    async def mumble(context: Context, _data: Any) -> str:
        with pytest.raises((TypeError, ValueError, OverflowError)):
            context.progress(value)
        return "went on"

    assert await run_of(mumble, None).outcome() == Completed("went on")


async def test_an_error_with_half_a_character_is_told_with_its_number(
    caplog: pytest.LogCaptureFixture,
) -> None:
    # pytest-xdist cannot send this log line between its processes.
    caplog.set_level(logging.CRITICAL)
    assert await run_of(broken, "\ud800").outcome() == Failed("ValueError: \\ud800")


async def test_a_run_that_is_stopped_at_once_causes_no_warning(
    recwarn: pytest.WarningsRecorder,
) -> None:
    begun = run_of(double_async, 1)
    begun.run.start()
    begun.run.stop()

    assert await begun.ended() == STOPPED
    del begun
    gc.collect()
    assert not [each for each in recwarn if "never awaited" in str(each.message)]


def noting(seen):
    """A middleware that adds to *seen* on which thread it is entered, and how the run ends."""

    @contextmanager
    def middleware(_context):
        seen.append(threading.get_ident())
        try:
            yield
        except BaseException as error:
            seen.append(type(error))
            raise
        seen.append(None)

    return middleware


@task("decorated")
def decorated(context, message):
    return hopeless.function(context, message)


@task("two_parameters")
async def two_parameters(_context, one, other):
    return one + other


@task("unsendable")
def unsendable(_context, _data):
    return object()


async def test_middleware_runs_on_the_thread_of_the_handler():
    seen = []
    handler = task("where")(lambda _context: threading.get_ident())

    outcome = await Begun(handler, None, middleware=[noting(seen)]).outcome()

    assert seen == [outcome.result, None]
    assert outcome.result != threading.get_ident()


@pytest.mark.parametrize(
    ("handler", "payload", "raised"),
    [
        (broken, "no luck", ValueError),
        (hopeless, "no use", GiveUp),
        (decorated, "no use", GiveUp),
        (two_parameters, {"one": 1}, NotStarted),
        (exits, 3, HandlerExitedError),
        (unsendable, None, UnreportableError),
    ],
)
async def test_middleware_sees_why_a_run_fails(handler, payload, raised):
    seen = []

    await Begun(handler, payload, middleware=[noting(seen)]).outcome()

    assert seen[1:] == [raised]


async def test_middleware_is_exited_if_a_returned_coroutine_never_starts():
    @task("late")
    def late(context):
        context.cancelled.set()
        return asyncio.Event().wait()

    seen = []

    outcome = await Begun(late, None, middleware=[noting(seen)]).outcome()

    assert (outcome, seen[1:]) == (STOPPED, [asyncio.CancelledError])


async def test_the_context_of_a_run_has_every_field():
    context = Begun(task("plain")(lambda _context: None), None).run.context
    assert [each.name for each in fields(Context) if not hasattr(context, each.name)] == []
