"""The runbooks of `operating.md` lose nothing on a nearly full cluster."""

import contextlib
import shutil

import pytest

from quorate.base.errors import QuorateError
from quorate.chaos.lab.tcp_proxy import Relay
from quorate.node.reserve import SPARE_BYTES
from tests.runbooks.installation import SECONDS
from tests.waiting import wait_until

pytestmark = [pytest.mark.faults, pytest.mark.timeout(300)]


async def members(site):
    return [each["id"] for each in (await site.settled())["members"]]


async def accepts_tasks(host):
    async def submitted():
        async with host.client() as client:
            with contextlib.suppress(QuorateError):
                return await client.submit("probe")

    await wait_until(submitted, what=f"{host.id} to accept tasks", timeout_seconds=SECONDS)


async def test_replacing_a_data_directory_keeps_the_quota(site, tasks, runbook):
    book = runbook("operating.md#replace-a-data-directory")
    quota = (await site.settled())["disk_bytes_max"]

    await book.run("mv ")

    async def has_warned():
        return "the cluster keeps its quota" in site.hosts[1].log.read_text()

    await tasks.check()
    await wait_until(has_warned, what="a warning", timeout_seconds=SECONDS)
    await book.run("rm ")
    await tasks.check()
    assert (await site.settled())["disk_bytes_max"] == quota


async def test_restarts_and_an_upgrade(site, tasks, runbook):
    restart = runbook("operating.md#rolling-restart")
    upgrade = runbook("upgrading.md#rolling-upgrade")
    before = [host.node.pid for host in site.running]

    await restart.run("cluster roll")
    assert not set(before) & {host.node.pid for host in site.running}
    await restart.run("readyz")
    await upgrade.run("systemctl stop")
    await upgrade.run("systemctl start")
    await site.settled()
    await upgrade.run("cluster roll")
    await upgrade.run("cluster upgrade")
    await runbook("operating.md#transfer-the-leadership").run("cluster lead")

    await tasks.check()


async def test_adding_and_removing_a_node_with_a_smaller_disk(site, tasks, runbook):
    new = site.add_host(4)
    new.fill(leave_bytes=60 << 20)
    await new.start()

    await runbook("operating.md#add-a-node").run("cluster add")
    assert await members(site) == ["node1", "node2", "node3", "node4"]
    await tasks.check()
    await runbook("operating.md#remove-a-node").run("cluster remove")
    await new.stop()

    assert await members(site) == ["node1", "node2", "node3"]
    await tasks.check()


async def test_adding_a_node_over_a_slow_link_takes_more_than_a_minute(site, tasks, runbook):
    new = site.add_host(4)
    await new.start()
    relay = await Relay.start(new.raft)
    relay.throttle(250_000)
    new.raft = relay.address

    try:
        output = await runbook("operating.md#add-a-node").run("cluster add", seconds=200)
        assert output.count("node4 has ") > 12, output  # One line every five seconds.
        await tasks.check()
    finally:
        await new.kill()
        await relay.stop()


async def test_replacing_a_host_at_the_same_address_and_at_another(site, tasks, runbook):
    await site.hosts[2].kill()
    shutil.rmtree(site.hosts[2].data)
    await site.hosts[2].start()
    await tasks.check()

    await site.hosts[3].kill()
    await site.add_host(4).start()
    await runbook("operating.md#replace-a-host").run("cluster remove")

    assert await members(site) == ["node1", "node2", "node4"]
    await tasks.check()


async def test_continuing_without_a_member_that_is_gone(site, tasks, runbook):
    restored, copy = site.hosts[1], site.folder / "copy"
    await restored.stop()
    shutil.copytree(restored.data, copy)
    await site.start_all()
    await tasks.add("dead", 2)
    await tasks.check()
    await restored.kill()
    await site.hosts[3].kill()
    shutil.rmtree(restored.data)
    shutil.copytree(copy, restored.data)
    await restored.start()

    async def waits():
        view = await restored.view()
        return view and view["members"][0]["waits_for"] == ["node3"]

    await wait_until(waits, what="node1 to wait for node3", timeout_seconds=SECONDS)
    script = runbook("operating.md#full-damaged-or-lost-disks").script("continue-without")
    await site.run(script.replace("ID", "node3"))

    await tasks.check()


async def test_nodes_start_and_delete_on_disks_without_a_free_byte(site, tasks, runbook):
    book = runbook("operating.md#free-a-full-disk")
    for host in site.running:
        await host.kill()
        host.fill()

    for number in site.hosts:
        await book.run("systemctl start", on=number)
    await site.settled()
    site.hosts[1].fill(leave_bytes=SPARE_BYTES)  # Its start may have freed more than it reserves.

    async def is_short():
        return "nearly full" in site.hosts[1].log.read_text()

    await wait_until(is_short, what="node1 to notice its full disk", timeout_seconds=SECONDS)
    async with site.hosts[1].client() as client:
        with pytest.raises(QuorateError, match="the disk of node1 is nearly full"):
            await client.submit("probe")
    await book.run("quorate delete")

    for host in site.hosts.values():
        await accepts_tasks(host)
    tasks.forget("completed")
    await tasks.check()


async def test_a_returning_follower_has_no_room_for_the_old_and_the_new_data(site, tasks):
    away = site.hosts[3]
    await away.stop()
    away.fill(leave_bytes=1 << 20)
    await site.run("quorate delete --status completed --yes; quorate delete --status failed --yes")
    count = len(tasks.known)
    tasks.forget("completed")
    tasks.forget("failed")
    await tasks.add("reports", count - len(tasks.known))

    await away.start()

    await tasks.check()
    assert "deleting the data of tasks that the cluster has removed" in away.log.read_text()
