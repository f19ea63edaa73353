"""Under any mix of old and new workers, a workflow takes one path of a patch."""

from __future__ import annotations

import asyncio
import contextlib
import threading

import pytest

from quorate import BlockingClient, Client, GiveUp, Worker, WorkerSettings, task
from quorate.cli.checking.judging import judge_steps
from quorate.cli.checking.local_run import Program
from quorate.cli.checking.saved_tasks import read_task
from quorate.client.read_only import read_only
from tests.shared_list import SharedList
from tests.waiting import until
from tests.worker.steps.test_changed_code import answers, deployed
from tests.worker.steps.trail import begun_earlier, settle, started, statuses

pytestmark = pytest.mark.slow


async def is_new(context, version):
    """`old` code is older than the patch, `both` has it, and `new` has had it removed."""
    return await context.patched("bank") if version == "both" else version == "new"


def beside_a_sibling(calls, version):
    async def pay(context):
        bank = "new bank" if await is_new(context, version) else "old bank"
        await context.step(bank, calls.append, bank)

    @task("flow")
    async def flow(context):
        await asyncio.gather(context.step("confirm", int), pay(context))
        await context.signal("go")

    return flow


def after_a_common_step(calls, version):
    @task("flow")
    async def flow(context):
        bank = "new bank" if await is_new(context, version) else "old bank"
        await context.step("log", int)
        await context.step(bank, calls.append, bank)
        await context.signal("go")

    return flow


def under_one_name(calls, version):
    @task("flow")
    async def flow(context):
        bank = "new bank" if await is_new(context, version) else "old bank"
        await context.step("hold", str, bank)
        await context.signal("go")
        await context.step("charge", calls.append, bank)

    return flow


@pytest.mark.parametrize("program", [beside_a_sibling, after_a_common_step, under_one_name])
def test_old_code_leaves_the_new_path_to_new_code(quorate_cluster, program):
    calls = SharedList()
    handle = started(quorate_cluster, program(calls, "both"))

    deployed(quorate_cluster, program(calls, "old"))
    handle.signal("go")
    quorate_cluster.advance(2)
    refusal = handle.task()["error"]
    deployed(quorate_cluster, program(calls, "both"))
    quorate_cluster.advance(60)

    assert (handle.status(), calls) == ("completed", ["new bank"])
    assert "on the new path of the patch 'bank'" in refusal


def after_a_signal(calls, version):
    @task("flow")
    async def flow(context):
        bank = "new bank" if await is_new(context, version) else "old bank"
        await context.signal("approved")
        await context.step(bank, calls.append, bank)
        await context.signal("go")
        await context.step(f"receipt of {bank}", calls.append, f"receipt of {bank}")

    return flow


@pytest.mark.parametrize("replay", [False, True])
@pytest.mark.parametrize("decides", ["old", "new"])
def test_new_code_follows_the_path_that_code_without_the_patch_took(
    quorate_cluster, decides, replay
):
    calls = SharedList()
    handle = started(quorate_cluster, after_a_signal(calls, "both"))
    deployed(quorate_cluster, after_a_signal(calls, decides))
    handle.signal("approved")
    settle(quorate_cluster)

    deployed(quorate_cluster, after_a_signal(calls, "both"), replay=replay)
    handle.signal("go")
    quorate_cluster.advance(2)

    assert (handle.status(), calls) == (
        "completed",
        [f"{decides} bank", f"receipt of {decides} bank"],
    )
    assert list(answers(handle).values()) == [True, None, decides == "new"]


def test_a_patch_that_comes_back_keeps_the_new_path_of_an_older_workflow(quorate_cluster):
    """From the fifth version on, a replay would stop anyway, because it passes a saved step by."""
    calls = SharedList()
    handle = begun_earlier(quorate_cluster, after_a_common_step(calls, "new"), replay=4)

    deployed(quorate_cluster, after_a_common_step(calls, "both"))
    handle.signal("go")
    quorate_cluster.advance(2)

    assert (handle.status(), calls) == ("completed", ["new bank"])


async def test_a_dry_run_finds_the_path_too(quorate_cluster):
    handle = started(quorate_cluster, after_a_signal([], "both"))
    deployed(quorate_cluster, after_a_signal([], "old"))
    handle.signal("approved")
    settle(quorate_cluster)
    async with Client() as client:
        saved = await read_task(client, handle.id)

    with read_only("this is a check"):
        findings, run = await judge_steps(Program({"flow": after_a_signal([], "both")}), saved)

    assert (findings, run.made["patch:bank"].value) == ([], False)


def with_two_patches(calls, version):
    @task("flow")
    async def flow(context):
        for name in ("bank", "mail"):
            is_true = await context.patched(name) if version == "both" else version == "new"
            step = f"{'new' if is_true else 'old'} {name}"
            await context.step(step, calls.append, step)
        await context.signal("go")

    return flow


@pytest.mark.parametrize("first", ["old", "new"])
def test_code_with_patches_follows_code_that_has_passed_them_without_asking(quorate_cluster, first):
    calls = SharedList()
    handle = started(quorate_cluster, with_two_patches(calls, first))

    deployed(quorate_cluster, with_two_patches(calls, "both"))
    handle.signal("go")
    quorate_cluster.advance(2)

    assert (handle.status(), calls) == ("completed", [f"{first} bank", f"{first} mail"])
    assert list(answers(handle).values()) == [first == "new"] * 2


def test_an_older_workflow_takes_the_old_path_if_no_answer_leads_to_a_saved_step(quorate_cluster):
    calls = SharedList()
    handle = begun_earlier(quorate_cluster, with_two_patches(calls, "old"), replay=4)

    @task("flow")
    async def without_mail(context):
        bank = "new bank" if await context.patched("bank") else "old bank"
        await context.step(bank, calls.append, bank)
        await context.step("ship", calls.append, "ship")

    deployed(quorate_cluster, without_mail)
    handle.signal("go")
    quorate_cluster.advance(10)

    assert (handle.status(), calls) == ("completed", ["old bank", "old mail", "ship"])
    (warning,) = handle.task()["warnings"]
    assert "neither answer of the patch 'bank' leads to the saved step 'old mail#1'" in warning


def test_a_patch_that_is_removed_too_early_stops_the_workflow(quorate_cluster):
    calls = SharedList()
    handle = started(quorate_cluster, after_a_signal(calls, "old"))
    handle.signal("approved")
    settle(quorate_cluster)
    deployed(quorate_cluster, after_a_signal(calls, "both"))
    handle.wake()
    settle(quorate_cluster)

    deployed(quorate_cluster, after_a_signal(calls, "new"))
    handle.signal("go")
    quorate_cluster.advance(3_600)

    assert (handle.status(), calls) == ("failed", ["old bank"])
    assert "on the old path of the patch 'bank'" in handle.task()["error"]


def charging(calls, version, after_charge):
    def charge(context, bank):
        calls.append(bank)
        if len(calls) == 1:
            after_charge(context)

    @task("flow")
    async def flow(context):
        await context.step("begin", int)
        bank = "new bank" if await is_new(context, version) else "old bank"
        await context.step(bank, charge, context, bank)

    return flow


def crash(context, *, pauses=True):
    client = BlockingClient()
    if pauses:
        client.pause_queue("default")
    lease = {"id": context.task_id, "lease_token": context.lease_token}
    client.call("fail", {**lease, "error": "killed", "crashed": True})


def time_out(_context):
    raise GiveUp("no answer")


@pytest.mark.parametrize("fault", [crash, time_out])
@pytest.mark.parametrize(("first", "then"), [("old", "both"), ("both", "old")])
def test_a_function_without_a_result_fixes_the_path(quorate_cluster, first, then, fault):
    calls = SharedList()
    handle = started(quorate_cluster, charging(calls, first, fault))

    for version in (then, "both"):
        deployed(quorate_cluster, charging(calls, version, fault))
        BlockingClient().resume_queue("default")
        if handle.status() == "failed":
            handle.retry()
        quorate_cluster.advance(20)

    assert (handle.status(), len(calls), len(set(calls))) == ("completed", 2, 1)


def test_code_that_has_lost_its_patch_can_go_on_after_its_crash(quorate_cluster):
    calls = SharedList()
    handle = started(quorate_cluster, charging(calls, "new", crash))
    deployed(quorate_cluster, charging(calls, "both", crash))
    BlockingClient().resume_queue("default")
    quorate_cluster.advance(10)

    deployed(quorate_cluster, charging(calls, "new", crash))
    quorate_cluster.advance(10)

    assert (handle.status(), calls) == ("completed", ["new bank"] * 2)


@pytest.mark.parametrize("version", [None, "1"])
async def test_a_crash_makes_a_patch_false_unless_the_code_is_the_same(
    quorate_cluster, version, monkeypatch
):
    monkeypatch.setattr("quorate.worker.steps.patches.CUT_OFF_STARTS_MAX", 1)

    @task("flow", backoff={"initial": 0.01})
    def flow(context):
        context.step("begin", int).result()
        if context.deliveries == 1:
            crash(context, pauses=False)
        return context.patched("bank").result()

    worker = Worker([flow], WorkerSettings(urls=quorate_cluster.url, code_version=version))
    async with Client() as client, asyncio.TaskGroup() as group:
        group.create_task(worker.run())
        ended = await (await client.submit(flow)).ended(timeout=30)
        worker.stop()

    assert (ended["result"], len(ended["warnings"])) == ((True, 0) if version else (False, 1))


def test_a_worker_that_stops_saves_which_functions_are_running(quorate_cluster):
    calls, go = SharedList(), threading.Event()
    flow = charging(calls, "old", lambda _context: go.wait(30))
    quorate_cluster.serve(flow)
    handle = flow.submit()
    until(lambda: calls)

    BlockingClient().drain(handle.task()["worker_id"])

    until(lambda: statuses(handle).get("old bank#1") == "open")
    go.set()


def test_a_timeout_around_a_patch_lasts_although_the_steps_must_be_read_first(quorate_cluster):
    @task("flow")
    async def flow(context):
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(100):
                await context.patched("bank")
                await context.all(context.step("beyond a lease", int) for _ in range(101))
                await context.signal("never")

    handle = started(quorate_cluster, flow)
    deployed(quorate_cluster, flow)

    quorate_cluster.advance(101)

    assert handle.status() == "completed"


def test_a_run_on_the_other_path_saves_none_of_its_timeouts(quorate_cluster):
    def version(name):
        @task("flow")
        async def flow(context):
            if await is_new(context, name):
                await context.step("new bank", int)
            else:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(context.signal("never"), 1e-6)
            await context.signal("go")

        return flow

    handle = started(quorate_cluster, version("both"))

    deployed(quorate_cluster, version("old"))
    handle.wake()
    quorate_cluster.advance(2)

    assert list(statuses(handle)) == ["patch:bank", "new bank#1"]
    assert "on the new path" in handle.task()["error"]


@pytest.mark.parametrize("as_child", [False, True])
def test_a_retry_keeps_the_path_that_code_without_the_patch_has_begun(quorate_cluster, as_child):
    calls = SharedList()

    def version(name):
        async def pay(bank: str):
            calls.append(bank)
            if name == "new":
                await asyncio.Event().wait()

        charge = task("charge")(pay)

        @task("flow")
        async def flow(context):
            bank = "new bank" if await is_new(context, name) else "old bank"
            await context.step(bank, charge if as_child else pay, bank)

        return flow, charge

    flow, charge = version("new")
    quorate_cluster.serve(flow, charge)
    handle = flow.submit()
    until(lambda: calls)
    handle.cancel()
    handle.ended(timeout=30)

    deployed(quorate_cluster, *version("both"))
    handle.retry(from_step="cancel")
    quorate_cluster.advance(60)

    assert (handle.status(), calls) == ("completed", ["new bank", "new bank"])


def test_a_retry_from_a_patch_takes_its_new_path(quorate_cluster):
    calls = SharedList()
    handle = started(quorate_cluster, after_a_common_step(calls, "both"))
    handle.cancel(force=True)

    handle.retry(from_step="patch:bank", keep_keys=False)
    settle(quorate_cluster)

    assert calls == ["new bank", "new bank"]


def test_old_code_does_not_end_a_workflow_that_compensates_on_the_new_path(quorate_cluster):
    def version(name):
        def refuse():
            raise GiveUp("no")

        @task("flow")
        async def flow(context):
            is_new_path = await is_new(context, name)
            try:
                await context.step("ship", refuse)
            finally:
                if is_new_path:
                    with context.compensating(False):
                        await context.step("notify", int)
                        await context.signal("refunded")

        return flow

    handle = started(quorate_cluster, version("both"))

    deployed(quorate_cluster, version("old"))
    handle.wake()
    quorate_cluster.advance(2)

    assert handle.status() != "failed"
    assert "on the new path" in handle.task()["error"]
