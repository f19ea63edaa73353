"""After two of three disks are lost, the tools name the way out, and it loses nothing."""

import json
import shutil

import aiohttp
import pytest

from quorate.client.known_cluster import forget_clusters
from tests.runbooks import restoring
from tests.runbooks.installation import SECONDS
from tests.waiting import wait_until

pytestmark = [pytest.mark.faults, pytest.mark.timeout(300)]

PAGE = "docs/operating/disaster-recovery.md#a-majority-is-lost"
FINDING = "a majority is lost, because these members have new, empty disks: node2, node3"


async def findings(site):
    said = await site.run("quorate doctor --json --timeout 30 || true")
    found = map(json.loads, said.splitlines())
    return [each for each in found if each["check"] in ("nodes", "quorum", "versions")]


async def not_ready(host):
    async with aiohttp.ClientSession() as http, http.get(f"http://{host.http}/readyz") as answer:
        return (await answer.json())["reason"]


async def lose_disks(site, *, keep_as=None):
    await site.stop_all()
    for host in (site.hosts[2], site.hosts[3]):
        host.data.rename(host.disk.path / keep_as) if keep_as else shutil.rmtree(host.data)
    for host in site.hosts.values():
        await host.start()

    async def has_noticed():
        return FINDING in site.hosts[1].log.read_text()

    await wait_until(has_noticed, what="a line in the log", timeout_seconds=SECONDS)


async def test_the_tools_lead_to_the_runbook_which_brings_all_tasks_back(site, tasks, runbook):
    await site.run("quorate cluster lead node1")
    await lose_disks(site)

    found = await findings(site)
    assert [(each["level"], each["message"]) for each in found] == [
        ("warning", "has a new disk, and does not vote until it has all data"),
        ("error", FINDING),
        ("ok", "the nodes run the same version"),
    ]
    assert f"Keep the data of node1, and follow {PAGE}" in found[1]["advice"]
    assert await not_ready(site.hosts[1]) == f"{FINDING}. See {PAGE}"
    assert PAGE in await not_ready(site.hosts[2])
    assert FINDING in await site.run("quorate cluster || true")

    await restoring.stop_nodes(site, runbook)
    await runbook("disaster-recovery.md#from-a-surviving-disk").run("quorate backup")
    await restoring.restore_first_node(site, runbook)
    await site.run("until curl -fsS http://10.0.0.1:5000/cluster; do sleep 0.2; done")
    assert not [each for each in await findings(site) if PAGE in (each["advice"] or "")]
    await restoring.start_other_nodes(site, runbook)
    await restoring.end_maintenance(site)

    await tasks.check()
    assert {each["level"] for each in await findings(site)} == {"ok"}


async def test_disks_that_were_only_not_mounted_can_be_put_back(site, tasks):
    await lose_disks(site, keep_as="unmounted")

    for host in (site.hosts[2], site.hosts[3]):
        await host.stop()
        shutil.rmtree(host.data)
        (host.disk.path / "unmounted").rename(host.data)
        await host.start()

    await tasks.check()


async def return_after_a_rescue(site, tasks, runbook):
    """Only the old disks of two hosts have the last task. They mount them again after a rescue."""
    await tasks.check()
    await site.hosts[1].stop()
    await tasks.add("waiting", 1)
    await restoring.stop_nodes(site, runbook)
    await runbook("disaster-recovery.md#from-a-surviving-disk").run("quorate backup")
    await restoring.restore_first_node(site, runbook)
    await restoring.start_other_nodes(site, runbook)
    await restoring.end_maintenance(site)
    returning = site.hosts[2], site.hosts[3]
    for host in returning:  # A node that is stopped later would forget whom it has retired.
        await host.stop()
    for host in returning:
        host.data.rename(host.disk.path / "new")
        (host.disk.path / "quorate.old").rename(host.data)
        for starts in (1, 2):
            await host.start()
            assert await host.node.wait() == 2
            assert host.log.read_text().count("this node is retired") == starts


async def test_old_disks_are_retired_and_give_up_their_stray_task(site, tasks, runbook):
    await return_after_a_rescue(site, tasks, runbook)
    said = "has come back with the data of the replaced cluster"
    assert [e["nodes"] for e in await findings(site) if said in e["message"]] == [
        ["node2", "node3"]
    ]
    assert f"node2 {said}" in await site.run("quorate cluster || true")

    book = runbook("disaster-recovery.md#recover-tasks-from-an-old-disk")
    for number in (2, 3):
        await book.run("mv", on=number)
        (site.hosts[number].disk.path / "new").rename(site.hosts[number].data)
        await book.run("systemctl start", on=number)
        await site.settled()
        await book.run("resubmit", on=number)

    await tasks.check()


async def test_a_mistaken_restore_is_undone(site, tasks, runbook):
    await return_after_a_rescue(site, tasks, runbook)
    first = site.hosts[1]
    await first.stop()
    shutil.rmtree(first.data)
    (first.disk.path / "quorate.old").rename(first.data)

    book = runbook("disaster-recovery.md#undo-a-restore")
    for number in (2, 3):
        await book.run("reinstate", on=number)
    await first.start()
    forget_clusters()  # In place of a restart of this process's clients.

    await tasks.check()
