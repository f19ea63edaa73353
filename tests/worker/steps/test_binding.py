"""A step's function gets what the handler had when it made the step, or else it does not run."""

# ruff: noqa: B007, B023 - The late binding of a loop's variable is the subject.
from __future__ import annotations

import asyncio
import importlib
import os
import subprocess
import sys
import threading
from functools import cache, partial, wraps

import pytest
from asgiref.sync import sync_to_async

from quorate import Context, GiveUp, resource, task
from tests.shared_list import SharedList
from tests.worker.steps.trail import begun_earlier, started, statuses

NAMES = ["ann", "bob", "cy"]


def decorated(function):
    return wraps(function)(lambda: function())  # noqa: PLW0108 - It is a wrapper.


def hidden(function):
    return lambda: function()  # noqa: PLW0108 - It is a wrapper.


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
    "wrapper": in_loop(lambda context, charge: context.step("charge", sync_to_async(charge))),
    "nameless wrapper": in_loop(lambda context, charge: context.step("charge", hidden(charge))),
}


def flow_of(make, **options):
    @task("flow", **options)
    async def flow(context):
        return await make(context)

    return flow


@pytest.mark.slow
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


@pytest.mark.slow
def test_a_workflow_of_0_10_0_shares_the_variables_that_an_inner_function_assigns(quorate_cluster):
    @task("flow", match_steps="number")
    async def flow(context):
        session = None

        def on_login():
            nonlocal session
            session = "open"

        return await context.step("login", lambda: on_login() or session)

    assert begun_earlier(quorate_cluster, flow, replay=4).result(timeout=30) == "open"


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


CHANGES = {
    "argument": (chunks(lambda context, chunk: context.step("save", sum, chunk)), [1, 5, 9]),
    "partial": (chunks(lambda context, chunk: context.step("s", partial(sum, chunk))), [1, 5, 9]),
    "variable": (chunks(lambda context, chunk: context.step("s", lambda: sum(chunk))), [1, 5, 9]),
    "gather": (
        chunks(
            lambda context, chunk: context.step("save", sum, chunk),
            lambda _, steps: asyncio.gather(*steps),
        ),
        [1, 5, 9],
    ),
    "nested": (reused_row, [repr({"prices": {"net": price}}) for price in (1.5, 2.5)]),
    "nonlocal": (counted, [1, 2]),
}


@pytest.mark.slow
@pytest.mark.parametrize("match_steps", [None, pytest.param("inputs", marks=pytest.mark.long)])
@pytest.mark.parametrize("form", CHANGES)
def test_a_function_gets_its_data_as_they_were_when_it_was_made(quorate_cluster, form, match_steps):
    make, results = CHANGES[form]

    handle = started(quorate_cluster, flow_of(make, match_steps=match_steps), replay=True)

    assert handle.result(timeout=30) == results


def assigning(context):
    count = 0

    def add():
        nonlocal count
        count += 1

    return context.step("count", lambda: add())  # noqa: PLW0108 - The form under test.


def cached(context):
    return context.all(context.step("count", cache(lambda: name)) for name in NAMES)


@pytest.mark.parametrize(
    ("make", "words"), [(assigning, "'count' with nonlocal"), (cached, "cached")]
)
def test_a_function_whose_variables_cannot_be_its_own_does_not_run(quorate_cluster, make, words):
    handle = started(quorate_cluster, flow_of(make))

    assert (words in handle.task()["error"], statuses(handle)) == (True, {})


COMPILED = """
def note(calls, customer):
    calls.append(customer)

def in_lambda(context, calls):
    return context.all([context.step("charge", lambda: note(calls, c)) for c in "abc"])

def by_argument(context, calls):
    return context.all([context.step("charge", note, calls, c) for c in "abc"])
"""


@pytest.mark.long
def test_a_compiled_lambda_is_refused_and_a_compiled_function_runs(tmp_path, monkeypatch):
    (tmp_path / "compiled_flows.py").write_text(COMPILED)
    command = [sys.executable, "-m", "Cython.Build.Cythonize", "-3", "-i", "compiled_flows.py"]
    subprocess.run(command, cwd=tmp_path, check=True, env={**os.environ, "CFLAGS": "-O0"})
    monkeypatch.syspath_prepend(tmp_path)
    flows, calls = importlib.import_module("compiled_flows"), SharedList()

    with pytest.raises(GiveUp, match="that is compiled"):
        flows.in_lambda(Context(), calls).result()
    flows.by_argument(Context(), calls).result()

    assert calls == ["a", "b", "c"]


def test_the_handler_may_add_results_to_the_dict_of_a_step(quorate_cluster):
    async def collect(context):
        found = {"user": "bob"}
        steps = {key: context.step(key, lambda: key + found["user"]) for key in "ab"}
        for key, step in steps.items():
            found[key] = await step
        return found

    found = started(quorate_cluster, flow_of(collect)).result(timeout=30)

    assert found == {"user": "bob", "a": "abob", "b": "bbob"}


@pytest.mark.slow
def test_resources_and_what_outlives_the_run_are_shared(quorate_cluster):
    calls = []

    @resource
    def known_names():
        yield []

    @task("flow")
    async def flow(context):
        known = context.get(known_names)
        steps = [context.step("note", lambda: calls.append(known.append(1))) for _ in range(2)]
        for step in steps:
            await step
        await context.step("note", known.append, 2)
        return known

    handle = started(quorate_cluster, flow, resources=[known_names], replay=True)

    assert (handle.result(timeout=30), calls) == ([1, 1, 2], [None, None])


@pytest.mark.slow
@pytest.mark.parametrize(("replay", "names"), [(3, ["cy"] * 3), (4, NAMES)])
def test_an_older_workflow_keeps_the_binding_of_its_variables(quorate_cluster, replay, names):
    handle = begun_earlier(quorate_cluster, flow_of(in_generator), replay=replay)

    assert handle.result(timeout=30) == names
