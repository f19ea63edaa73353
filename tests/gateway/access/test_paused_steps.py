"""The name and the error of a paused step are content of its queue."""

import json

import pytest
import pytest_asyncio

from quorate.client.client import Client
from tests.gateway.access.conftest import bearer
from tests.paused_workflows import ERROR, pause

pytestmark = pytest.mark.asyncio(loop_scope="module")

LISTS = (
    "/tasks?paused=true",
    "/tasks/errors",
    "/tasks/errors?paused=true",
    "/tasks/waits",
    "/statistics/problems",
)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def admin(guarded):
    async with Client(guarded.url, token=guarded.issue("root", ["admin"])) as client:
        yield client


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def parent(admin):
    return await pause(admin, "shop", child_queue="depot")


async def texts(web, token, *paths):
    found = []
    for path in paths:
        async with web.get(path, headers=bearer(token)) as response:
            assert response.status == 200, path
            found.append(await response.text())
    return found


@pytest.mark.parametrize("grants", [[], [(["read"], ["shop"])]], ids=["alone", "reads_parent"])
async def test_a_monitor_sees_the_pause_but_not_its_step_or_error(guarded, web, parent, grants):
    token = guarded.issue(f"monitor{len(grants)}", ["monitor"], grants=grants)

    task, *others = await texts(web, token, f"/tasks/{parent}", *LISTS)

    assert [each["paused"]["error"] for each in json.loads(others[0])["tasks"]] == ["(hidden)"] * 2
    assert json.loads(others[1])["paused"] == 1
    assert [text for text in (task, *others) if "carrier" in text or "ship" in text] == []


async def test_a_token_for_the_parents_queue_gets_nothing_of_the_child(guarded, web, parent):
    token = guarded.issue("shop", ["read"], ["shop"])

    task, *others = await texts(web, token, f"/tasks/{parent}", *LISTS)

    assert "paused" not in json.loads(task) | json.loads(others[1])
    assert [text for text in (task, *others) if "carrier" in text or "depot" in text] == []


@pytest.mark.usefixtures("parent")
async def test_the_metric_counts_the_task_that_has_the_step(web, tokens):
    (text,) = await texts(web, tokens["monitor"], "/metrics")

    assert [line for line in text.splitlines() if line.startswith("quorate_paused_tasks")] == [
        'quorate_paused_tasks{queue="depot",type="parcel"} 1.0',
        'quorate_paused_tasks{queue="_other",type="_other"} 0.0',
    ]


async def test_a_timeout_names_the_pause_of_a_descendant(admin, parent):
    with pytest.raises(TimeoutError) as raised:
        await admin.handle(parent).result(timeout=0)

    assert f"has paused after the error {ERROR!r}" in str(raised.value)
    assert str(raised.value).endswith(f"quorate resume {parent}")


async def test_the_audit_trail_records_a_fail_without_the_name_of_its_step(admin):
    task_id = await pause(admin, "audited")

    await admin.resume(task_id, fail=["ship"])

    record = (await admin.audit_page(limit=1))["records"][0]
    assert (record["target"], record["details"]) == (task_id, {"fail": "(not kept)"})
