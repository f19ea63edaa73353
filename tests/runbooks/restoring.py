"""The steps of the restore in `disaster-recovery.md` that all disasters share."""

from tests.runbooks import pages


async def stop_nodes(site, runbook):
    book = runbook("disaster-recovery.md#step-1-stop-all-nodes")
    for number in site.hosts:
        await book.run("systemctl stop", on=number)


async def restore_first_node(site, runbook, arguments="rescue.backup"):
    """*arguments* has the file and the options that the page tells its reader to put in."""
    script = runbook("disaster-recovery.md#step-3-restore-on-one-host").script("quorate restore")
    *restoring, start = script.replace("rescue.backup", arguments).splitlines()
    await site.run("\n".join(restoring))
    site.hosts[1].check_owner()  # Once started, the test's node writes files as root.
    await site.run(start)


async def start_other_nodes(site, runbook):
    book = runbook("disaster-recovery.md#step-4-start-the-other-nodes")
    for number in (2, 3):
        await book.run("systemctl start", on=number)
    await site.settled()


async def end_maintenance(site):
    (script,) = pages.blocks("disaster-recovery.md#step-5-check-the-cluster")
    await site.run(script)


async def restore(site, runbook, arguments="rescue.backup", *, is_held=False):
    """Run all steps with a backup that exists already. If it *is_held*, leave out the last."""
    await stop_nodes(site, runbook)
    await restore_first_node(site, runbook, arguments)
    await start_other_nodes(site, runbook)
    if not is_held:
        await end_maintenance(site)
