"""No retry of a restricted token makes a task of another team run again."""

import json

import pytest
import pytest_asyncio

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.resubmitting import exporting
from quorate.gateway.resources import resume_previews
from quorate.protocol.wire.ids import new_id
from tests.gateway.access.test_grants import TASK, World
from tests.waiting import wait_until

pytestmark = pytest.mark.asyncio(loop_scope="module")

by_filters = pytest.mark.parametrize("path", ["/tasks/resume", "/tasks/retry", "/dlq/retry"])


class Teams(World):
    async def line(self, replays, last):
        """Running workflows in `docs.*`, each the parent of the next, and a task in *last*."""
        self.queues = [f"{each}.{new_id()}" for each in (*["docs"] * len(replays), last)]
        await self.do("POST", "/tasks", **TASK | {"queue": self.queues[0]})
        worker = await self.do("POST", "/workers", queues=self.queues, slots=9, steps=True)
        line = []
        for at in range(len(self.queues)):
            leased = await self.do("POST", f"/workers/{worker['worker_id']}/lease", steps=True)
            (task,) = leased["tasks"]
            line.append((task["id"], task["lease_token"]))
            if at < len(replays):
                step = {"name": "charge", "task": TASK | {"queue": self.queues[at + 1]}}
                body = {"lease_token": task["lease_token"], "replay": replays[at]}
                await self.do("POST", f"/tasks/{task['id']}/steps", steps=[step], **body)
        return line

    async def failed_line(self, replays, last):
        line = await self.line(replays, last)
        for task, lease in reversed(line):
            await self.do("POST", f"/tasks/{task}/fail", lease_token=lease, error="no", retry=False)
        return line[0][0]

    async def finished(self, started):
        async def ended():  # An operation of an earlier test may be ahead of this one.
            operation = await self.do("GET", f"/operations/{json.loads(started)['operation']}")
            return operation["finished"] and operation

        return await wait_until(ended)

    async def retry(self, path, options, level=0):
        return await self.ask(self.docs, "POST", path, {"queue": self.queues[level], **options})


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def teams(guarded, web, replica):
    await replica.propose(RaiseVersion(NEWEST_VERSION))
    made = Teams(guarded, web)
    made.docs = guarded.issue("docs", ["operate"], ["docs.*"], grants=[(["read"], [])])
    return made


@by_filters
@pytest.mark.parametrize("replays", [[1], [2], [3], [4], [2, 3], [3, 2]], ids=str)
async def test_a_resume_skips_a_workflow_with_a_hidden_descendant(teams, path, replays):
    root = await teams.failed_line(replays, "billing")

    preview = json.loads((await teams.retry("/tasks/resume", {"dry_run": True}))[1])
    operation = await teams.finished((await teams.retry(path, {}))[1])

    assert (preview["matching"], preview["skipped"], root in preview["reason"]) == (0, 1, True)
    assert (operation["done"], operation["skipped"]) == (0, 1)
    assert "billing" not in str([preview, operation])
    assert (await teams.do("GET", f"/tasks/{root}"))["status"] == "failed"


async def test_a_resume_that_would_skip_too_many_is_refused(teams, monkeypatch):
    monkeypatch.setattr(resume_previews, "EXCLUDED_MAX", 0)
    await teams.failed_line([3], "billing")

    status, text = await teams.retry("/tasks/resume", {})

    assert (status, "use more filters" in text) == (403, True)


async def test_a_resume_of_children_skips_one_with_a_hidden_descendant(teams):
    await teams.failed_line([3, 2], "billing")

    _, started = await teams.retry("/tasks/retry", {"children": True}, level=1)

    operation = await teams.finished(started)
    assert (operation["done"], operation["skipped"]) == (0, 1)


@by_filters
@pytest.mark.parametrize(("last", "is_refused"), [("billing", True), ("docs", False)])
async def test_a_workflow_from_a_backup_revives_no_hidden_child(
    teams, replica, path, last, is_refused
):
    line = await teams.line([3, 3], last)
    state, root = replica.machine.state, line[0][0]
    backup = list(exporting.commands(state, state.task(root), "noon", 500))
    for task, lease in reversed(line):
        await teams.do("POST", f"/tasks/{task}/fail", lease_token=lease, error="no", retry=False)
        await teams.do("POST", f"/tasks/{task}/delete")
    for part in backup:
        await replica.propose(part)

    preview = json.loads((await teams.retry("/tasks/resume", {"dry_run": True}))[1])
    operation = await teams.finished((await teams.retry(path, {}))[1])

    assert ("may not use" in str(preview["reason"])) is is_refused
    assert (operation["done"], operation.get("skipped", 0)) == ((0, 1) if is_refused else (1, 0))


@by_filters
@pytest.mark.parametrize("replay", [2, 4])
async def test_other_workflows_are_resumed(teams, path, replay):
    await teams.failed_line([replay], "docs")

    _, text = await teams.retry(path, {})

    assert (await teams.finished(text))["done"] == 1


async def test_a_preview_is_refused_like_its_retry_although_the_child_can_be_read(teams):
    root = await teams.failed_line([3], "billing")

    assert (await teams.ask(teams.docs, "GET", f"/tasks/{root}/resume-preview"))[0] == 403


async def test_only_an_administrator_signals_in_maintenance_mode(teams, guarded):
    (task, _), _ = await teams.line([3], "docs")
    sender = guarded.issue("sender", ["submit", "operate"])
    path, body = f"/tasks/{task}/signals/paid", {"in_maintenance": True}

    assert (await teams.ask(sender, "POST", path, body))[0] == 403
    assert (await teams.do("POST", path, **body))["step"] == "signal:paid#1"


async def test_the_preview_of_a_resume_names_no_hidden_dependant(teams):
    root = await teams.failed_line([], "docs")
    dependants = [
        await teams.do("POST", "/tasks", **TASK | {"queue": queue, "depends_on": [root]})
        for queue in (teams.queues[0], "billing")
    ]

    _status, text = await teams.retry("/tasks/resume", {"dry_run": True})

    assert json.loads(text)["dependants"] == [dependants[0]["id"]]


async def test_a_child_does_not_get_the_id_of_a_hidden_task(teams, guarded):
    hidden = await teams.do("POST", "/tasks", **TASK | {"queue": "billing"})
    ((parent, lease),) = await teams.line([], "docs")
    worker = guarded.issue("docs-worker", ["work", "submit"], ["docs.*"])
    step = {"name": "c#1", "task": TASK | {"queue": teams.queues[0]}, "task_id": hidden["id"]}

    body = {"lease_token": lease, "replay": 3, "steps": [step]}
    status, text = await teams.ask(worker, "POST", f"/tasks/{parent}/steps", body)

    assert (status, json.loads(text)["steps"][0]["status"]) == (200, "open")
    assert hidden["id"] not in text


@pytest.mark.parametrize(("queue", "status"), [("docs", 202), ("billing", 403)])
async def test_only_its_own_team_settles_a_step_and_the_trail_keeps_no_result(teams, queue, status):
    queue = f"{queue}.{new_id()}"
    await teams.do("POST", "/tasks", **TASK | {"queue": queue})
    worker = await teams.do("POST", "/workers", queues=[queue], slots=1, steps=True)
    (task,) = (await teams.do("POST", f"/workers/{worker['worker_id']}/lease", steps=True))["tasks"]
    path, lease = f"/tasks/{task['id']}", {"lease_token": task["lease_token"]}
    steps = [{"name": "charge#1", "error": "500"}]
    await teams.do("POST", f"{path}/steps", steps=steps, replay=5, **lease)
    await teams.do("POST", f"{path}/fail", error="no", retry=False, **lease)

    answer = await teams.ask(teams.docs, "POST", f"{path}/resume", {"results": {"charge": "ch_1"}})

    trail = json.dumps(await teams.do("GET", f"/audit?target={task['id']}"))
    assert (answer[0], '"results": "(not kept)"' in trail) == (status, status == 202)
    assert "ch_1" not in trail
