"""A `Context` that a test creates runs steps without a cluster."""

from __future__ import annotations

import asyncio
from datetime import datetime, timedelta
from decimal import Decimal

import pytest

from quorate import (
    Context,
    StepFailed,
)
from tests.worker.steps import flows
from tests.worker.steps.flows import double
from tests.worker.steps.trail import noted


def test_a_plain_handler_runs_all_its_steps(tmp_path):
    result = flows.everything(Context(signals={"go": ["now"]}), str(tmp_path / "trail"))

    assert result == [[2, 3, 4], "now", True]


async def test_sleeps_end_at_once_but_lose_races():
    context = Context()
    child, short = context.step("child", double, 2), context.sleep("short", 1)

    assert await context.first(context.sleep("long", 9), child) is child
    assert await context.first(context.signal("a"), context.sleep("long", 9), short) is short


async def test_a_missing_signal_times_out_or_says_what_to_pass():
    context = Context()

    with pytest.raises(TimeoutError):
        await context.signal("approved", timeout=timedelta(days=3))
    with pytest.raises(LookupError, match="signals="):
        await context.signal("approved")


@pytest.mark.parametrize(
    ("hint", "wrong", "right"),
    [
        (bool, {"ok": False}, True),
        (int, None, 1),
        (list[int], ["a"], [1]),
        (Decimal, "a", Decimal(1)),
    ],
)
async def test_a_signal_that_does_not_fit_counts_as_read(hint, wrong, right):
    context = Context(signals={"a": [wrong, right]})

    with pytest.raises(ValueError, match="the data of the signal 'a' must be"):
        await context.signal("a", hint)
    assert await context.signal("a", hint) == right


def test_the_first_exception_of_a_function_is_final(tmp_path):
    with pytest.raises(StepFailed, match="OSError: offline"):
        flows.saga(Context(), str(tmp_path / "trail"), "declined")

    assert noted(tmp_path / "trail") == ["charge", "release:False"]


def test_a_cancellation_hits_one_wait(tmp_path):
    context = Context()
    context.cancelled.set()

    with pytest.raises(asyncio.CancelledError):
        flows.saga(context, str(tmp_path / "trail"), "works")

    assert noted(tmp_path / "trail") == ["release:False"]


def test_after_a_restart_the_handler_can_be_called_again():
    context = Context()
    for _ in range(2):
        with pytest.raises(asyncio.CancelledError):
            flows.counter(context)

    assert flows.counter(context) == [3]


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda c: c.signal("a#1"), "without '#' and ':', not 'a#1'"),
        (lambda c: c.step("", int), "a text of 1 to 1,000,000 characters"),
        (lambda c: c.step(int, "1"), "must be the step's name"),
        (lambda c: c.step("a", 5), "without calling it"),
        (lambda c: c.step("a", "double", 1), r"pass Submission\('double', data\)"),
        (lambda c: c.step("a", double, c, 1), "remove the context"),
        (lambda c: c.step("a", double, 1, context=c), "remove the context"),
        (lambda _: Context(dependencies={"a": 1}), "must be a list of results"),
        (lambda c: c.step("a", double), "missing a required argument"),
        (lambda c: c.step("a", double.using(id="x"), 1), "cannot have the option 'id'"),
        (lambda c: c.sleep("a", "1h"), "needs seconds"),
        (lambda c: c.sleep("a", float("nan")), "may last"),
        (lambda c: c.sleep("a", datetime.fromisoformat("2030-01-01")), "no time zone"),
        (lambda c: c.signal("a", 60), "write timeout="),
        (lambda c: c.all([1]), "takes steps"),
        (lambda c: c.first(), "at least one"),
        (lambda c: c.step_key, "only inside the function"),
    ],
)
def test_a_wrong_call_says_what_is_wrong(call, message):
    with pytest.raises((TypeError, ValueError, RuntimeError), match=message):
        call(Context())


def test_a_step_that_was_not_waited_for_is_no_condition():
    approval = Context(signals={"approved": [False]}).signal("approved", bool)

    with pytest.raises(TypeError, match="signal:approved> is not its result"):
        bool(approval)


async def test_dependencies_have_the_given_outcomes_also_after_a_restart():
    context = Context(dependencies=[(1, 2), OSError("offline")])
    with pytest.raises(asyncio.CancelledError):
        context.restart()

    completed, failed = context.dependencies

    assert await completed == [1, 2]
    with pytest.raises(StepFailed, match="OSError: offline"):
        await failed
