"""A step's function gets what the handler had when it made the step, or else it does not run."""

# ruff: noqa: B007, B023 - The late binding of a loop's variable is the subject.
from __future__ import annotations

import asyncio
import threading
from functools import partial, wraps

import pytest
from asgiref.sync import sync_to_async

from quorate import Context, resource, task
from tests.worker.steps.trail import begun_by_0_9_0, settle, started, statuses

pytestmark = pytest.mark.slow

NAMES = ["ann", "bob", "cy"]


def decorated(function):
    return wraps(function)(lambda: function())  # noqa: PLW0108 - It is a wrapper.


def in_generator(context):
    return context.all(context.step(name, lambda: name) for name in NAMES)


def in_gather(context):
    return asyncio.gather(*[context.step(name, lambda: name) for name in NAMES])


def in_loop(make_step):
    def make(context):
        steps = []
        for name in NAMES:

            def charge(depth=1) -> str:
                return charge(depth - 1) if depth else name

            steps.append(make_step(context, charge))
        return context.all(steps)

    return make


def through_helper(context):
    def charge():
        return name

    steps = []
    for name in NAMES:
        steps.append(context.step(name, lambda: charge()))  # noqa: PLW0108, PERF401 - On purpose.
    return context.all(steps)


FORMS = {
    "generator": in_generator,
    "gather": in_gather,
    "def": in_loop(lambda context, charge: context.step("charge", charge)),
    "partial": in_loop(lambda context, charge: context.step("charge", partial(charge, 2))),
    "decorator": in_loop(lambda context, charge: context.step("charge", decorated(charge))),
    "argument": in_loop(lambda context, charge: context.step("charge", asyncio.to_thread, charge)),
    "helper": through_helper,
}


def flow_of(make, **options):
    @task("flow", **options)
    async def flow(context):
        return await make(context)

    return flow


@pytest.mark.parametrize("form", FORMS)
def test_each_function_of_a_loop_sees_its_own_item(quorate_cluster, form):
    assert started(quorate_cluster, flow_of(FORMS[form])).result(timeout=30) == NAMES


@pytest.mark.parametrize("match_steps", ["inputs", "number"])
def test_a_later_attempt_in_a_replay_sees_its_own_item(quorate_cluster, match_steps):
    @task("flow", match_steps=match_steps)
    def flow(context):
        steps = (context.step("c", lambda: name * (1 // (context.attempt - 1))) for name in NAMES)
        return context.all(steps).result()

    assert started(quorate_cluster, flow).result(timeout=30) == NAMES


def test_a_function_keeps_its_item_while_the_handler_goes_on(quorate_cluster):
    has_looped = threading.Event()

    @task("flow")
    async def flow(context):
        async def branch():
            return await context.step(name, lambda: has_looped.wait(30) and name)

        branches = []
        for name in NAMES:
            branches.append(asyncio.create_task(branch()))
            await context.step("pace", int)
        has_looped.set()
        return await asyncio.gather(*branches)

    assert started(quorate_cluster, flow).result(timeout=30) == NAMES


def test_a_test_with_its_own_context_sees_the_same():
    assert in_generator(Context()).result() == NAMES


def test_a_function_shares_the_variables_that_an_inner_function_assigns(quorate_cluster):
    @task("flow", match_steps="number")
    async def flow(context):
        session = None

        def on_login():
            nonlocal session
            session = "open"

        callbacks = [on_login]
        return await context.step("login", lambda: callbacks[0]() or session)

    assert started(quorate_cluster, flow).result(timeout=30) == "open"


def chunks(make_step, join=lambda context, steps: context.all(steps)):
    def make(context):
        steps, chunk = [], []
        for number in range(6):
            chunk.append(number)
            if len(chunk) == 2:
                steps.append(make_step(context, chunk))
                chunk.clear()
        return join(context, steps)

    return make


def reused_row(context):
    row, steps = {"prices": {}}, []
    for price in (1.5, 2.5):
        row["prices"]["net"] = price
        steps.append(context.step("save", repr, row))
    return context.all(steps)


def counted(context):
    count = 0

    def add():
        nonlocal count
        count += 1
        return context.step("save", lambda: count)

    return context.all(add(), add())


def wrapped(context):
    return context.all(context.step("save", sync_to_async(lambda: name)) for name in NAMES)


CHANGES = {
    "argument": (chunks(lambda context, chunk: context.step("save", len, chunk)), "a list"),
    "partial": (chunks(lambda context, chunk: context.step("save", partial(len, chunk))), "a list"),
    "gather": (
        chunks(
            lambda context, chunk: context.step("save", len, chunk),
            lambda _, steps: asyncio.gather(*steps),
        ),
        "a list",
    ),
    "nested": (reused_row, "a dict"),
    "nonlocal": (counted, "`lambda count=count: …`"),
    "wrapper": (wrapped, "`lambda name=name: …`"),
}


@pytest.mark.parametrize("form", CHANGES)
def test_no_function_runs_if_its_inputs_have_changed_before_its_wait(quorate_cluster, form):
    make, words = CHANGES[form]

    handle = started(quorate_cluster, flow_of(make))

    assert "the step 'save' starts only when you wait for it" in handle.task()["error"]
    assert (words in handle.task()["error"], statuses(handle)) == (True, {})


def test_a_plain_handler_cannot_change_the_list_of_a_lambda(quorate_cluster):
    @task("flow", match_steps="number")
    def flow(context):
        chunk = [1]
        saving = context.step("save", lambda: len(chunk))
        chunk.clear()
        return saving.result()

    assert "give it a copy" in started(quorate_cluster, flow).task()["error"]


def test_the_handler_may_add_results_to_the_dict_of_a_step(quorate_cluster):
    async def collect(context):
        found = {"user": "bob"}
        steps = {key: context.step(key, lambda: key + found["user"]) for key in "ab"}
        for key, step in steps.items():
            found[key] = await step
        return found

    found = started(quorate_cluster, flow_of(collect)).result(timeout=30)

    assert found == {"user": "bob", "a": "abob", "b": "bbob"}


def test_copies_resources_and_what_outlives_the_run_may_change(quorate_cluster):
    calls = []

    @resource
    def cache():
        yield []

    @task("flow")
    async def flow(context):
        known = context.get(cache)
        steps = [context.step("note", lambda: calls.append(known.append(1))) for _ in range(2)]
        for step in steps:
            await step
        return await chunks(lambda context, chunk: context.step("save", sum, [*chunk]))(context)

    assert started(quorate_cluster, flow, resources=[cache]).result(timeout=30) == [1, 5, 9]


def test_a_workflow_of_the_last_release_keeps_its_rules(quorate_cluster):
    flow = flow_of(in_generator)
    handle = begun_by_0_9_0(flow)

    quorate_cluster.serve(flow)
    settle(quorate_cluster)

    assert handle.result(timeout=30) == ["cy"] * 3
