"""Patches and former names let new code go on with the workflows that old code has begun."""

from __future__ import annotations

import asyncio
from urllib.request import urlopen

import pytest

from quorate import BlockingClient, Context, GiveUp, StepFailed, task
from quorate.base.errors import ConfigurationError
from quorate.worker.loading.handlers import by_type
from tests.shared_list import SharedList
from tests.worker.steps.flows import double, renamed_in_process
from tests.worker.steps.trail import settle, started, statuses


def deployed(cluster, *handlers, **options):
    """Replace all workers by one that has these handlers."""
    cluster.stop_workers()
    cluster.serve(*handlers, **options)


def answers(handle):
    return {s["name"]: s["result"] for s in handle.steps() if s["name"].startswith("patch:")}


def order(calls, place=None):
    """A workflow that waits three times. The new step comes before the statement *place*."""

    @task("flow")
    async def flow(context):
        statements = (
            lambda: context.signal("begin"),
            lambda: context.step("charge", calls.append, "charge"),
            lambda: context.signal("packed"),
            lambda: context.sleep("rest", 60),
            lambda: context.step("ship", calls.append, "ship"),
        )
        for number, statement in enumerate(statements):
            if number == place and await context.patched("check"):
                await context.step("check", calls.append, "check")
            await statement()

    return flow


@pytest.mark.parametrize(
    "waits_at",
    [
        pytest.param(0, marks=pytest.mark.long),
        2,
        pytest.param(3, marks=pytest.mark.long),
    ],
)
@pytest.mark.parametrize("place", range(5))
def test_a_patch_is_true_unless_old_code_has_passed_it(quorate_cluster, place, waits_at):
    calls, signals = SharedList(), ["begin", "packed"]
    handle = started(quorate_cluster, order(calls))
    for _ in range({0: 0, 2: 1, 3: 2}[waits_at]):
        handle.signal(signals.pop(0))
    settle(quorate_cluster)

    deployed(quorate_cluster, order(calls, place))
    for name in signals:
        handle.signal(name)
    quorate_cluster.advance(61)

    is_new = place > waits_at
    assert (handle.status(), answers(handle)) == ("completed", {"patch:check": is_new})
    assert sorted(calls) == ["charge", *["check"] * is_new, "ship"]


@pytest.mark.parametrize("replay", [False, True])
def test_a_new_workflow_takes_the_new_path_in_each_branch(quorate_cluster, replay):
    @task("flow")
    async def flow(context):
        async def branch(name):
            await context.step(name, double, 1)
            return await context.patched(name), await context.patched("both")

        return await asyncio.gather(context.patched("top"), branch("a"), branch("b"))

    handle = started(quorate_cluster, flow, double, replay=replay)

    assert handle.result(timeout=30) == [True, [True, True], [True, True]]


def test_a_step_that_is_made_before_a_patch_and_awaited_after_it_counts(quorate_cluster):
    def version(*, has_patch):
        @task("flow", max_attempts=1)
        def flow(context):
            charge = context.step("charge", int)
            answer = has_patch and context.patched("check").result()
            charge.result()
            return answer if has_patch else 1 / 0

        return flow

    handle = started(quorate_cluster, version(has_patch=False))
    deployed(quorate_cluster, version(has_patch=True))
    handle.retry()

    assert handle.result(timeout=30) is False


@pytest.mark.slow
def test_a_patch_waits_for_steps_that_the_lease_has_left_out(quorate_cluster):
    def version(*, has_patch):
        @task("flow")
        async def flow(context):
            await asyncio.sleep(0)
            answer = has_patch and await context.patched("check")
            await context.all(context.sleep("rest", 0) for _ in range(1_001))
            await context.signal("go")
            return answer

        return flow

    handle = started(quorate_cluster, version(has_patch=False))
    deployed(quorate_cluster, version(has_patch=True))
    handle.signal("go")

    assert (handle.result(timeout=30), answers(handle)) == (False, {"patch:check": False})


def test_the_answer_is_saved_before_the_next_function_runs(quorate_cluster):
    @task("flow")
    def flow(context):
        context.step("first", int).result()
        context.patched("check").result()
        return context.step(
            "look", lambda: answers(BlockingClient().handle(context.task_id))
        ).result()

    assert started(quorate_cluster, flow).result(timeout=30) == {"patch:check": True}


def test_a_patch_does_not_keep_a_failure_from_being_retried(quorate_cluster):
    outcomes = [GiveUp("down"), "paid"]

    def pay():
        if isinstance(outcome := outcomes.pop(0), Exception):
            raise outcome
        return outcome

    @task("flow")
    async def flow(context):
        try:
            return await context.step("pay", pay)
        except StepFailed:
            await context.patched("quiet")
            raise

    handle = started(quorate_cluster, flow)
    handle.retry()

    assert handle.result(timeout=30) == "paid"


def payment(calls, version):
    @task("flow")
    async def flow(context):
        is_new = await context.patched("bank") if version == "both" else version == "new"
        name = "new bank" if is_new else "old bank"
        await context.step(name, calls.append, name)
        await context.signal("go")

    return flow


@pytest.mark.slow
def test_old_code_leaves_a_workflow_on_the_new_path_to_new_code(quorate_cluster):
    calls = SharedList()
    handle = started(quorate_cluster, payment(calls, "both"))

    deployed(quorate_cluster, payment(calls, "old"))
    handle.signal("go")
    quorate_cluster.advance(3_600)

    assert (handle.status(), calls) == ("failed", ["new bank"])
    assert "on the new path of the patch 'bank'" in handle.task()["error"]


def test_a_patch_that_is_true_can_be_removed(quorate_cluster):
    calls = SharedList()
    handle = started(quorate_cluster, payment(calls, "both"))

    deployed(quorate_cluster, payment(calls, "new"))
    handle.signal("go")
    settle(quorate_cluster)

    assert (handle.status(), calls) == ("completed", ["new bank"])


async def test_a_patch_is_true_in_a_context_of_a_test():
    assert await Context().patched("check") is True


def test_a_patch_must_be_awaited_and_have_a_valid_name():
    with pytest.raises(TypeError, match="is not its result"):
        bool(Context().patched("check"))
    with pytest.raises(ValueError, match="a patch's name must have 1 to 200 characters"):
        Context().patched("a:b")


@pytest.mark.slow
@pytest.mark.parametrize("match", [None, "inputs", "number"])
def test_a_renamed_step_gets_what_was_saved_under_its_former_name(quorate_cluster, match):
    calls = SharedList()

    def version(name, **options):
        @task("flow", match_steps=match, **options)
        async def flow(context):
            for item in "ab":
                await context.step(name, calls.append, item)
                await context.sleep(f"after {name}", 60)

        return flow

    handle = started(quorate_cluster, version("pay"))
    renamed = {"pay": "charge", "after pay": "after charge"}
    deployed(quorate_cluster, version("charge", renamed_steps=renamed), replay=True)
    quorate_cluster.advance(180)  # The run between the two sleeps takes time too.

    names = [name.partition("#")[0] for name in statuses(handle)]
    assert (handle.status(), calls, handle.task()["warnings"]) == ("completed", ["a", "b"], [])
    assert names == ["pay", "after pay", "charge", "after charge"]


def test_a_renamed_compensation_counts_as_reached(quorate_cluster):
    calls = SharedList()

    def version(name, **options):
        @task("flow", **options)
        async def flow(context):
            with context.compensating():
                await context.step(name, calls.append, "release")
            await context.signal("go")

        return flow

    handle = started(quorate_cluster, version("undo"))
    deployed(quorate_cluster, version("release", renamed_steps={"undo": "release"}))
    handle.signal("go")
    settle(quorate_cluster)

    assert (handle.status(), calls) == ("completed", ["release"])


@pytest.mark.slow
def test_old_and_new_code_give_a_renamed_step_the_same_key(quorate_cluster):
    keys = []

    def version(name, **options):
        @task("flow", **options)
        async def flow(context):
            await context.step(name, lambda: keys.append(context.step_key))
            await context.signal("go")

        return flow

    handle = started(quorate_cluster, version("charge", renamed_steps={"pay": "charge"}))
    deployed(quorate_cluster, version("pay"))
    handle.cancel(force=True)
    old = version("pay").using(id=handle.id)
    BlockingClient().delete_task(handle.id)
    old.submit()
    settle(quorate_cluster)

    assert keys == [keys[0]] * 2


@pytest.mark.slow
def test_a_handler_in_a_process_knows_its_renamed_steps(quorate_cluster):
    @task(renamed_in_process.name)
    def old(context):
        context.step("pay", lambda: "old").result()
        context.signal("go").result()

    handle = started(quorate_cluster, old)
    deployed(quorate_cluster, renamed_in_process)
    handle.signal("go")

    assert handle.result(timeout=30) == ["old", False, True]


@pytest.mark.slow
def test_a_former_name_cannot_be_that_of_another_step(quorate_cluster):
    @task("flow", renamed_steps={"pay": "charge"})
    async def flow(context):
        await context.step("pay", int)

    assert (
        "renamed_steps says that it is now 'charge'"
        in started(quorate_cluster, flow).task()["error"]
    )


@pytest.mark.slow
def test_a_handler_runs_the_tasks_of_its_former_names(quorate_cluster):
    @task("new", former_names=["old"])
    def handler(context):
        return context.type

    quorate_cluster.serve(handler)
    handles = [BlockingClient().submit("old"), handler.submit()]

    assert [each.result(timeout=30) for each in handles] == ["old", "new"]


@pytest.mark.slow
@pytest.mark.parametrize("match", [None, "inputs"])
def test_a_child_whose_type_was_renamed_is_the_same_step(quorate_cluster, match):
    calls = SharedList()

    def version(name, **options):
        @task(name, **options)
        def child(item: str):
            calls.append(item)

        @task("flow", match_steps=match)
        async def flow(context):
            await context.step("child", child, "a")
            await context.signal("go")

        return flow, child

    handle = started(quorate_cluster, *version("old"))
    deployed(quorate_cluster, *version("new", former_names=["old"]))
    handle.signal("go")
    settle(quorate_cluster)

    assert (handle.status(), calls, handle.task()["warnings"]) == ("completed", ["a"], [])


def test_a_former_name_cannot_be_the_type_of_another_handler():
    handlers = [task("a")(lambda _: 1), task("b", former_names=["a"])(lambda _: 2)]

    with pytest.raises(ConfigurationError, match="two handlers for the task type 'a'"):
        by_type(handlers)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"former_names": "old"}, "must be a list of names, not 'old'"),
        ({"former_names": ["flow"]}, "has that name itself"),
        ({"renamed_steps": ["pay"]}, "must be like {'former name': 'new name'}"),
        ({"renamed_steps": {"": "charge"}}, "a text of 1 to 1,000,000 characters"),
        ({"renamed_steps": {"a": "b", "b": "c"}}, "has 'b' as a former and as a new name"),
    ],
)
def test_invalid_former_names_are_refused(options, message):
    with pytest.raises((TypeError, ValueError), match=message):
        task("flow", **options)(lambda _: None)


def approval(name):
    @task("flow")
    async def flow(context):
        await context.step("ask", int)
        return await context.signal(name, timeout=3_600)

    return flow


@pytest.mark.slow
def test_new_code_gets_a_signal_that_the_old_code_did_not_wait_for(quorate_cluster):
    handle = started(quorate_cluster, approval("go"))

    deployed(quorate_cluster, approval("approved"))
    handle.signal("approved", 7)

    assert handle.result(timeout=30) == 7


@pytest.mark.slow
@pytest.mark.parametrize("in_bulk", [False, True])
def test_waking_delivers_a_signal_that_arrived_before_the_new_code(quorate_cluster, in_bulk):
    handle = started(quorate_cluster, approval("go"))
    handle.signal("approved", 7)
    settle(quorate_cluster)
    deployed(quorate_cluster, approval("approved"))
    settle(quorate_cluster)
    assert handle.status() == "blocked"

    if in_bulk:
        BlockingClient().wake_tasks(signal="go")
    else:
        handle.wake()

    assert handle.result(timeout=30) == 7


@pytest.mark.slow
def test_a_workflow_that_is_woken_for_nothing_keeps_its_wait(quorate_cluster):
    handle = started(quorate_cluster, approval("go"))
    before = handle.steps()

    handle.wake()
    settle(quorate_cluster)

    assert (handle.status(), handle.steps(), handle.task()["attempts"]) == ("blocked", before, 0)


@pytest.mark.slow
def test_a_replay_that_does_not_fit_counts_as_a_refused_start(quorate_cluster, command_line):
    handle = started(quorate_cluster, payment([], "both"))
    deployed(quorate_cluster, payment([], "old"))

    handle.signal("go")
    settle(quorate_cluster)

    (figures,) = BlockingClient().type_statistics("flow")["types"]
    with urlopen(f"{quorate_cluster.url}/metrics") as page:  # noqa: S310 - The test's own node.
        metrics = page.read().decode()
    printed = command_line.run("types", "--url", quorate_cluster.url).stdout.split()
    assert [(each["refused_starts"], each["attempts"]) for each in figures["versions"]] == [(16, 0)]
    assert 'quorate_task_starts_refused_total{code_version="",type="flow"} 16.0' in metrics
    assert printed[-1] == "16"
