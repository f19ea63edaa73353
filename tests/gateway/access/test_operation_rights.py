"""A token for some queues starts, lists and cancels only operations on those queues."""

import asyncio

import pytest

from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance, EndMaintenance
from quorate.cluster.state_machine.operations.commands import PurgeQueue, RetryDead
from quorate.protocol.wire.ids import new_id
from tests.gateway.resources.test_searches import fail

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def test_operations_on_other_queues_and_on_all_queues_are_hidden(guarded, replica):
    own, other, everywhere = new_id(), new_id(), new_id()
    commands = PurgeQueue(own, "shop"), PurgeQueue(other, "payroll"), RetryDead(everywhere)
    await asyncio.gather(*map(replica.propose, (*commands, BeginMaintenance())))

    async with Client(guarded.url, token=guarded.issue("team", ["operate"], ["shop"])) as team:
        assert [each["id"] for each in await team.operations()] == [own]
        for hidden in (other, everywhere):
            with pytest.raises(RequestRefused, match="operation_unknown"):
                await team.cancel_operation(hidden)
        assert (await team.cancel_operation(own))["cancelled"] is True
    await replica.propose(EndMaintenance())


async def test_a_token_wakes_only_the_workflows_of_its_queues(guarded):
    async with (
        Client(guarded.url, token=guarded.issue("all", ["submit"])) as anybody,
        Client(guarded.url, token=guarded.issue("waker", ["operate"], ["shop"])) as team,
    ):
        hidden = await anybody.submit("t", queue="payroll")

        for refused, code in (
            (lambda: team.wake(hidden.id), "task_unknown"),
            (lambda: team.wake_tasks(all=True), "forbidden"),
            (lambda: anybody.wake(hidden.id), "forbidden"),
        ):
            with pytest.raises(RequestRefused, match=code):
                await refused()
        assert await team.count_tasks("wake", queue="shop") == 0


async def test_errors_and_arguments_tell_nothing_that_a_token_may_not_read(guarded):
    async with (
        Client(guarded.url, token=guarded.issue("root", ["admin"])) as admin,
        Client(guarded.url, token=guarded.issue("reader", ["read"], ["sales"])) as team,
        Client(guarded.url, token=guarded.issue("watcher", ["monitor"])) as monitor,
    ):
        await fail(admin, "sales", "KeyError: 'price'")
        await fail(admin, "wages", "KeyError: 'salary'")
        await admin.submit("t", {"salary": 7}, queue="wages")

        answers = await asyncio.gather(*[each.error_groups() for each in (admin, team, monitor)])

        assert [each["groups"][0]["count"] for each in answers] == [2, 1, 2]
        assert ["salary" in str(each) for each in answers] == [True, False, False]
        assert (await team.tasks_page(arguments={"salary": 7}))["tasks"] == []
        for guess in ({"arguments": {"salary": 7}}, {"error_variant": "a"}, {"error_group": "a"}):
            with pytest.raises(RequestRefused, match="forbidden"):
                await monitor.error_groups(**guess)
