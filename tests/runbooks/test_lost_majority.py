"""After two of three disks are lost, the tools name the way out, and it loses nothing."""

import json
import shutil

import aiohttp
import pytest

from quorate.node.local.cluster import wait_until
from tests.runbooks.installation import SECONDS

pytestmark = [pytest.mark.faults, pytest.mark.timeout(300)]

PAGE = "docs/operating/lost-majority.md"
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


@pytest.mark.slow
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

    book = runbook("lost-majority.md#make-a-new-cluster")
    for number in site.hosts:
        await book.run("systemctl stop", on=number)
    await book.run("quorate backup")
    await book.run("quorate restore")
    await site.run("until curl -fsS http://10.0.0.1:5000/cluster; do sleep 0.2; done")
    assert not [each for each in await findings(site) if PAGE in (each["advice"] or "")]
    for number in (2, 3):
        await book.run("quorate.empty", on=number)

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
