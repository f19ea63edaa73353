"""The runbooks for halted and diverged nodes lose nothing on a nearly full cluster."""

import re

import pytest

from quorate import Client
from tests.runbooks import restoring
from tests.runbooks.installation import SECONDS
from tests.waiting import wait_until

pytestmark = [pytest.mark.faults, pytest.mark.timeout(300)]


async def plant(site, bug, *numbers):
    for number in numbers:
        site.hosts[number].program = ("quorate.chaos.lab.bug_injection", bug)
        await site.hosts[number].restart()
    await site.settled()


async def seen(hosts, condition):
    async def look():
        views = [await host.view() for host in hosts]
        return all(view and condition(view) for view in views) and views[0]

    return await wait_until(look, what="the nodes", timeout_seconds=SECONDS)


async def poison(host):
    async with Client(f"http://{host.http}", patience_seconds=SECONDS) as client:
        return (await client.submit("poison", queue="none")).id


async def test_all_nodes_halt_and_go_on_from_the_entry_before(site, tasks, runbook):
    await plant(site, "timer-raises", 1, 2, 3)
    async with site.client() as client:
        await client.submit("poison", delay=0.5)
    await seen(site.running, lambda view: view["trouble"])
    said = await site.run("quorate cluster || true")
    index, culprit = re.search(r"Log entry (\d+).*?on the task (\S+)", said, re.DOTALL).groups()

    await restoring.stop_nodes(site, runbook)
    save = runbook("disaster-recovery.md#from-before-a-log-entry").script("--until")
    await site.run(save.replace("4711", index))
    await restoring.restore_first_node(site, runbook)
    await restoring.start_other_nodes(site, runbook)
    delete = runbook("disaster-recovery.md#remove-the-cause").script("quorate delete")
    await site.run(delete.replace("ID", culprit))
    await restoring.end_maintenance(site)

    await tasks.check()


async def test_a_node_that_stays_out_is_let_in_again(site, tasks, runbook):
    healthy, victim = site.hosts[1], site.hosts[2]
    await plant(site, "id-reversed", victim.number)
    for condition in (lambda view: view["heals"], lambda view: view["evidence_files"] == 2):
        tasks.known[await poison(healthy)] = "pending", None
        await seen([victim], condition)
    victim.program = healthy.program
    book = runbook("disaster-recovery.md#one-node-has-halted-or-diverged")
    first = min(victim.data.glob("evidence-*.backup"), key=lambda path: path.stat().st_mtime)

    script = book.script("resubmit").replace(
        "evidence-INDEX.backup", f"/var/lib/quorate/{first.name}"
    )
    listed = await site.run(script, on=victim.number)
    await book.run("evidence-*", on=victim.number)

    assert "1 task" in listed

    await tasks.check()


async def test_the_only_node_that_serves_becomes_the_new_cluster(site, tasks, runbook):
    await plant(site, "submission-raises", 2, 3)
    await site.run("quorate cluster lead node1")
    tasks.known[await poison(site.hosts[1])] = "pending", None
    await seen([site.hosts[2], site.hosts[3]], lambda view: view["trouble"])

    await runbook("disaster-recovery.md#no-majority-agrees").run("rescue.backup")
    await restoring.restore(site, runbook)

    await tasks.check()
