"""Whatever happens to a workflow, a patch at a place that it has passed stays false."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest

from quorate import BlockingClient, Client, GiveUp, task
from quorate.cli.checking.local_run import LocalRun, Program
from quorate.cli.checking.saved_tasks import read_task
from quorate.client.read_only import read_only
from tests.manual.pages import block
from tests.worker.steps.test_changed_code import answers, deployed
from tests.worker.steps.trail import settle, started

pytestmark = pytest.mark.slow

DOCS = Path(__file__).parents[3] / "docs"


def decline():
    raise GiveUp("declined")


@task("flow", max_attempts=1)
async def old(context):
    await context.step("ask", int)
    await context.signal("approval")
    await context.step("pay", decline)


@task("flow")
async def refusing(context):
    await context.sleep("ask", 1)


@task("flow")
async def raising(_context):
    raise GiveUp("a bug")


@task("flow")
async def waiting_earlier(context):
    await context.signal("never")


@task("flow")
async def new(context):
    await context.step("ask", int)
    await context.signal("signoff" if await context.patched("signoff") else "approval")
    await context.step("pay", int)
    return await context.patched("later")


async def dry_answer(handle, from_step=None):
    async with Client() as client:
        saved = await read_task(client, handle.id)
    run = LocalRun(Program({"flow": new}), saved.before(from_step) if from_step else saved)
    with read_only("this is a check"):
        await run.run(30)
    return run.steps.added["patch:signoff"]["result"]


@pytest.mark.parametrize("bad", [refusing, raising, waiting_earlier])
async def test_a_bad_version_does_not_erase_a_wait(quorate_cluster, bad):
    handle = started(quorate_cluster, old)
    deployed(quorate_cluster, bad)
    handle.signal("approval")
    settle(quorate_cluster)
    foretold = await dry_answer(handle)

    deployed(quorate_cluster, new)
    handle.retry()
    settle(quorate_cluster)

    assert (foretold, handle.status()) == (False, "completed")
    assert answers(handle) == {"patch:signoff": False, "patch:later": True}


@pytest.mark.parametrize("force", [False, True])
def test_a_cancellation_does_not_erase_a_wait(quorate_cluster, force):
    handle = started(quorate_cluster, old)
    handle.cancel(force=force)
    settle(quorate_cluster)

    deployed(quorate_cluster, new)
    handle.retry(from_step="cancel")
    settle(quorate_cluster)

    assert (handle.status(), answers(handle)) == ("blocked", {"patch:signoff": False})


@pytest.mark.parametrize("is_early", [False, True])
@pytest.mark.parametrize(("from_step", "is_new"), [(None, False), ("pay", False), ("ask", True)])
async def test_a_retry_forgets_only_what_follows_its_step(
    quorate_cluster, is_early, from_step, is_new
):
    handle = old.submit() if is_early else started(quorate_cluster, old)
    handle.signal("approval")
    deployed(quorate_cluster, old)
    settle(quorate_cluster)
    foretold = None if from_step == "ask" else await dry_answer(handle, from_step)

    deployed(quorate_cluster, new)
    handle.retry(from_step=from_step, keep_keys=not from_step, signals=from_step and "keep")
    settle(quorate_cluster)

    assert (bool(foretold), answers(handle)["patch:signoff"]) == (False, is_new)
    assert handle.status() == ("blocked" if is_new else "completed")


def test_the_runbook_retries_each_dead_letter_of_refused_starts(quorate_cluster, command_line):
    @task("flow")
    async def with_parameter(context, number: int, other: int):
        return context, number, other

    client = BlockingClient()
    workflows = [started(quorate_cluster, old), client.submit("flow")]
    settle(quorate_cluster)
    deployed(quorate_cluster, refusing)
    for each in workflows:
        each.signal("approval")
    settle(quorate_cluster)
    deployed(quorate_cluster, with_parameter)
    handles = [*workflows, client.submit("flow")]
    settle(quorate_cluster)
    tries = [re.findall(r"tried (\d+) times", each.task()["error"]) for each in handles]
    deployed(quorate_cluster, new)
    runbook = (DOCS / "operating/alerts.md").read_text().partition("### QuorateStartsRefused")[2]
    command = re.search(r"^quorate (resume .*)", runbook, re.MULTILINE)[1].replace("TYPE", "flow")

    command_line.run(*shlex.split(command), "--url", quorate_cluster.url)
    settle(quorate_cluster)

    assert tries == [["16"], ["16"], ["5"]]
    assert [each.status() for each in handles] == ["completed", "completed", "blocked"]


@pytest.mark.parametrize("name", ["approval", "signoff"])
def test_the_guides_renamed_signal_reaches_old_and_new_workflows(quorate_cluster, name):
    @task("expenses.review")
    async def before(context):
        return await context.signal("approval")

    page = {"__name__": __name__}
    exec(block("docs/workflows/versioning.md", "def review"), page)  # noqa: S102 - Our own.
    handles = [started(quorate_cluster, before)]
    deployed(quorate_cluster, page["review"])
    handles.append(page["review"].submit())

    for each in handles:
        each.signal(name, "yes")

    assert [each.result(timeout=30) for each in handles] == ["yes", "yes"]


def test_a_wait_that_gets_a_second_name_keeps_its_deadline(quorate_cluster):
    def version(*, has_both):
        @task("flow")
        async def flow(context):
            approval = context.signal("approval", timeout=60)
            await (
                await context.first(approval, context.signal("signoff")) if has_both else approval
            )

        return flow

    handle = started(quorate_cluster, version(has_both=False))
    quorate_cluster.advance(40)
    deployed(quorate_cluster, version(has_both=True))
    handle.wake()
    quorate_cluster.advance(21)

    assert "no signal 'approval' arrived" in handle.task()["error"]


def test_a_retry_goes_on_past_an_alert_after_the_patch_is_removed(quorate_cluster):
    is_mended = False

    @task("flow")
    async def flow(context):
        if is_mended or await context.patched("pay"):
            try:
                await context.step("pay", int if is_mended else decline)
            except Exception:
                with context.compensating(False):
                    await context.step("alert", int)
                raise

    handle = started(quorate_cluster, flow)
    is_mended = True
    handle.retry()
    settle(quorate_cluster)

    assert handle.status() == "completed"
