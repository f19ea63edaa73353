"""The runbooks of `bugs.md` lose nothing on a nearly full cluster."""

import re

import pytest

from quorate import Client
from quorate.node.local.cluster import wait_until
from tests.runbooks.installation import SECONDS
from tests.runbooks.site import USER
from tests.runbooks.test_backup import restore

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
    book = runbook("bugs.md#all-nodes-have-halted")
    await plant(site, "timer-raises", 1, 2, 3)
    async with site.client() as client:
        await client.submit("poison", delay=0.5)
    await seen(site.running, lambda view: view["trouble"])
    said = await site.run("quorate cluster || true")
    index, culprit = re.search(r"Log entry (\d+).*?on the task (\S+)", said, re.DOTALL).groups()

    await site.stop_all()
    await site.run(book.script("--until").replace("4711", index), on=1)
    assert site.hosts[1].data.stat().st_uid == USER
    others = next(each for each in book.unused if each.startswith("mv "))
    book.unused.remove(others)
    for number in (2, 3):
        await site.run(others, on=number)
    await site.settled()
    await site.run(book.script("quorate delete").replace("ID", culprit))
    await site.run("quorate maintenance off; quorate cluster")

    await tasks.check()


async def test_a_node_that_stays_out_is_let_in_again(site, tasks, runbook):
    healthy, victim = site.hosts[1], site.hosts[2]
    await plant(site, "id-reversed", victim.number)
    for condition in (lambda view: view["heals"], lambda view: view["evidence_files"] == 2):
        tasks.known[await poison(healthy)] = "pending", None
        await seen([victim], condition)
    victim.program = healthy.program
    book = runbook("bugs.md#one-node-has-halted-or-diverged")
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

    await runbook("bugs.md#no-majority-agrees").run("trusted.backup")
    await site.run("mv trusted.backup quorate.backup")
    await restore(site, runbook)
    await site.run("quorate maintenance off")

    await tasks.check()
