"""Who may read the output, the logs and the changes of a task."""

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import RaiseVersion
from tests.gateway.access.conftest import bearer

pytestmark = pytest.mark.asyncio(loop_scope="module")

EVENTS = {"Accept": "text/event-stream"}


@pytest.fixture
def submit(replica, guarded, web, queue):
    """Submits a task to *queue*. Returns its path, and the headers of the token that did it."""

    async def submitted():
        await replica.propose(RaiseVersion(NEWEST_VERSION))
        own = bearer(guarded.issue(queue, ["submit"], [queue]))
        task = {"type": "t", "data": 1, "queue": queue}
        async with web.post("/tasks", json=task, headers=own) as answer:
            return answer.headers["Location"], own

    return submitted


@pytest.mark.parametrize(
    ("rest", "accept", "status"),
    [("output", {}, 200), ("output", EVENTS, 200), ("watch", {}, 200), ("logs", {}, 403)],
)
async def test_a_submitter_reads_all_but_the_logs_and_other_queues_nothing(
    submit, guarded, web, queue, rest, accept, status
):
    path, own = await submit()
    other = bearer(guarded.issue(f"not-{queue}", ["read"], ["other"]))

    statuses = []
    for headers in (own, other, {}):
        async with web.get(f"{path}/{rest}", headers=headers | accept) as answer:
            statuses.append(answer.status)

    assert statuses == [status, 404, 401]


async def test_a_stream_ends_when_its_token_is_revoked(submit, guarded, web, queue):
    path, own = await submit()

    async with web.get(f"{path}/output", headers=own | EVENTS) as answer:
        await answer.content.readuntil(b": alive\n\n")
        guarded.revoke(queue)

        assert b"data" not in await answer.content.read()
