"""A name that a caller chooses matches only in the queues for which its token is valid."""

import pytest
import pytest_asyncio

from quorate.base.values.new_task import TypeOptions
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.client.client import Client
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.protocol.wire.ids import new_alias, new_id
from tests.gateway.access.conftest import bearer

pytestmark = pytest.mark.asyncio(loop_scope="module")


class Team:
    """A token for the queues whose names begin with *name*."""

    def __init__(self, guarded, web, name):
        self.token = guarded.issue(name, ["operate", "submit", "work"], [f"{name}.*"])
        self.name = name
        self._web = web

    async def ask(self, method, path, **body):
        async with self._web.request(method, path, headers=bearer(self.token), json=body) as answer:
            return answer.status, await answer.json(content_type=None)

    async def submit(self, queue="a", **members):
        task = {"type": "report", "data": None, "queue": f"{self.name}.{queue}"}
        return await self.ask("POST", "/tasks", **task | members)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def teams(guarded, web, replica):
    await replica.propose(RaiseVersion(NEWEST_VERSION))
    return Team(guarded, web, "shop"), Team(guarded, web, "payroll")


def names():
    return {
        "unique_key": {"unique": "unfinished", "unique_key": new_id()},
        "unique_key for a period": {"unique": 3_600, "unique_key": new_id()},
        "debounce": {"debounce": 3_600, "unique_key": new_id()},
        "idempotency_key": {"idempotency_key": new_id()},
    }


@pytest.mark.parametrize("which", names())
async def test_two_teams_can_choose_the_same_name(teams, which):
    name = names()[which]

    firsts = [await team.submit(**name) for team in teams]
    repeats = [await team.submit(**name) for team in teams]

    assert [status for status, _ in firsts + repeats] == [201, 201, 200, 200]
    assert [task["id"] for _, task in repeats] == [task["id"] for _, task in firsts]


async def test_the_id_of_a_debounced_row_leads_only_its_own_team_to_the_task(teams):
    name = names()["debounce"]
    _, first = await teams[0].submit(**name)
    alias = new_alias(first["key"])
    await teams[0].submit(id=alias, **name)

    (_, own), (status, other) = [await team.ask("GET", f"/tasks/{alias}") for team in teams]

    assert (own["id"], status) == (first["id"], 404)
    assert first["id"] not in str(other)


@pytest.mark.parametrize("which", names())
async def test_names_are_separate_in_batches_and_over_a_websocket(teams, guarded, which):
    shop, payroll = teams
    name = names()[which]
    task = {"type": "report", "data": None, "queue": "shop.a", **name}
    _, batch = await shop.ask("POST", "/tasks/batch", tasks=[task, task])

    async with Client(guarded.url, token=payroll.token) as client:
        handle = await client.submit("report", None, queue="payroll.a", **name)

    assert batch["task_ids"][0] == batch["task_ids"][1] != handle.id
    assert not handle.is_duplicate


async def test_a_hidden_task_id_is_a_conflict_whatever_the_body(teams, replica):
    shop, payroll = teams
    task = {"id": new_id(), "type": "moved", "data": 1}
    await replica.propose(SetTypeOptions(("moved",), (TypeOptions("moved", queue="payroll.a"),)))
    await payroll.ask("POST", "/tasks", **task)
    await replica.propose(SetTypeOptions(("moved",), (TypeOptions("moved", queue="shop.a"),)))

    answers = [await shop.ask("POST", "/tasks", **task | {"data": data}) for data in (1, 2)]

    assert [(status, problem["code"], problem["detail"]) for status, problem in answers] == 2 * [
        (409, "id_conflict", f"the id {task['id']} is in use: use another id")
    ]


def creating(what, name, queue):
    """A request that creates a record in *queue* under a name that the caller chooses."""
    task = {"type": "report", "data": None, "queue": queue}
    return {
        "schedule": ("PUT", f"/schedules/{name}", {"every": 86_400 * 300, "task": task}),
        "worker": ("POST", "/workers", {"id": name, "queues": [queue]}),
        "operation": ("POST", "/tasks/cancel", {"id": name, "queue": queue}),
    }[what]


@pytest.mark.parametrize("what", ["schedule", "worker", "operation"])
async def test_a_hidden_name_is_a_conflict_without_details(teams, what):
    name = new_id()
    answers = []
    for team in (*teams, teams[0]):
        method, path, body = creating(what, name, f"{team.name}.b")
        answers.append(await team.ask(method, path, **body))

    (first, _), (status, problem), (again, _) = answers
    assert max(first, again) < 300, answers
    assert status == 409
    assert problem["detail"] == f"{name} is in use: choose another"
