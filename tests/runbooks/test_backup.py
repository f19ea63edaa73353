"""The runbooks for backups, restores and deleted tasks lose nothing on a nearly full cluster."""

import asyncio
import re
import signal
from datetime import UTC, datetime

import pytest

from quorate import Client, Context, task
from tests.ports import next_base
from tests.runbooks.installation import SECONDS, end
from tests.runbooks.restoring import end_maintenance, restore
from tests.shared_list import SharedList
from tests.waiting import wait_until
from tests.worker.working import working

pytestmark = [pytest.mark.faults, pytest.mark.timeout(300)]


async def test_a_backup_is_restored_beside_the_old_directories(site, tasks, runbook):
    making = runbook("backup.md#make-a-backup")
    await making.run("quorate backup quorate.backup")
    await making.run("gzip")
    await runbook("backup.md#verify-a-backup").run("--check")

    await restore(site, runbook, "quorate.backup")

    await tasks.check()


async def test_the_last_disk_of_a_cluster_is_enough(site, tasks, runbook):
    for host in site.running:
        await host.kill()

    await runbook("backup.md#back-up-a-stopped-node").run("--data", on=2)
    await restore(site, runbook, "quorate.backup")

    await tasks.check()


async def test_deleted_tasks_are_submitted_again(site, tasks, runbook):
    await site.run("quorate backup quorate.backup; quorate delete --queue waiting --yes")

    await runbook("disaster-recovery.md#resubmit-lost-tasks").run("--dry-run")

    await tasks.check()


async def test_a_mistaken_purge_is_undone(site, tasks, runbook):
    async with site.client() as client:
        tasks.known[(await client.submit("job", "hello", queue="mail")).id] = "pending", "hello"
    await tasks.check()
    before = datetime.now(UTC).isoformat()
    await site.run("quorate delete --queue mail --yes")
    script = runbook("disaster-recovery.md#undo-a-purge-or-a-deletion").script("--until")

    await site.run(re.sub(r"--until \S+", f"--until {before}", script), on=2)

    await tasks.check()


async def test_a_deleted_workflow_is_brought_back(site, runbook):
    charges = SharedList()

    @task("billing", queue="billing")
    async def billing(context: Context) -> str:
        await context.step("charge", charges.append, 1)
        return await context.signal("go", str)

    async def is_waiting():
        return (await handle.task())["status"] == "blocked"

    async with site.client() as client, working(site.urls, billing):
        handle = await client.submit(billing)
        await wait_until(is_waiting)
        await site.run(f"quorate backup before.backup; quorate cancel --force {handle.id}")
        await site.run("quorate delete --queue billing --yes")
        script = runbook("disaster-recovery.md#recover-a-deleted-workflow").script("--workflows")

        await site.run(script.replace(" ID", f" {handle.id}"))

        await handle.signal("go", "paid")
        assert (await handle.result(timeout=SECONDS), charges) == ("paid", [1])


async def test_a_restore_is_practised_beside_the_running_cluster(site, tasks, runbook):
    await site.run("quorate backup quorate.backup")
    script = runbook("disaster-recovery.md#practise-a-restore").script("quorate up")

    up = await site.launch(f"export QUORATE_PORT={next_base()}\n{script}")
    try:
        async with asyncio.timeout(SECONDS):
            while not (url := re.search(rb"http://[\w.]+:\d+", line := await up.stdout.readline())):
                assert line, "quorate up has ended"
        async with Client(url[0].decode(), patience_seconds=SECONDS) as client:
            practised = {task["id"] async for task in client.tasks()}
    finally:
        await end(up, signal.SIGINT)

    assert practised == tasks.known.keys()
    await tasks.check()


async def test_a_cluster_is_restored_in_maintenance_mode_and_a_type_deleted(site, tasks, runbook):
    async with site.client() as client:
        await client.submit("send_invoice")
    await site.run("quorate backup queue.backup")

    await restore(site, runbook, "queue.backup", is_held=True)
    await site.run(runbook("maintenance.md#block-a-task-type").script("delete") + " --yes")
    await end_maintenance(site)

    async with site.client() as client:
        assert {task["id"] async for task in client.tasks()} == tasks.known.keys()
    await tasks.check()
