"""After a rescue from one disk, the two lost disks return. They are a majority too."""

from __future__ import annotations

import asyncio

from quorate.chaos.experiments.sheet import PROMISES_OF_RESTORES, Sheet
from quorate.chaos.lab.lab import START_SECONDS, Lab
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.setting import USUAL
from quorate.client.client import Client
from quorate.node.local.cluster import wait_until

QUEUE = "invoices"  # The lab's own workers do not serve it.
RETIRED = "this node is retired"


async def method(lab: Lab) -> None:
    survivor, *lost = lab.target.nodes
    lab.say(f"steady state: {await lab.observer.leader()} leads; clients write through every node")
    async with Client(lab.target.urls[survivor]) as client:
        invoice = await client.submit("pay", 100, queue=QUEUE)
        async with lab.traffic(clients=6):
            await asyncio.sleep(2)
        # After this read, the survivor has all that was acknowledged.
        lab.say(f"an invoice is {await invoice.status()} on all three disks")
    await lab.rescue(survivor)
    payments = await _pay(lab, survivor)

    async def outcome() -> str | None:
        """Return `RETIRED`, the name of an old node that leads, or None to keep waiting."""
        logs = lab.target.logs()
        if all(RETIRED in logs[node] for node in lost):
            return RETIRED
        views = await lab.observer.next_poll()
        leaders = (node for node in lost if (view := views[node]) and view.role == "leader")
        return next(leaders, None)

    async with lab.old_disks_mounted(*lost), lab.traffic(clients=3):
        result = await wait_until(outcome, what="the old nodes", timeout_seconds=START_SECONDS)
        seen = f"both log '{RETIRED}'" if result == RETIRED else f"{result} leads the old cluster"
        lab.expect("the old nodes stop", seen, is_met=result == RETIRED)
        if result != RETIRED:
            payments += await _pay(lab, result)
        lab.expect("the invoice is paid once", f"payments: {payments}", is_met=payments == 1)


async def _pay(lab: Lab, node: str) -> int:
    """Act as a worker that has just started, and knows only *node*. Return its payment count."""
    async with Client(lab.target.urls[node], patience_seconds=START_SECONDS) as client:
        worker_id = (await client.register(queues=[QUEUE]))["worker_id"]
        leases = await client.lease(worker_id)
        cluster_id = (await client.cluster())["cluster_id"]
        for lease in leases:
            await client.complete(lease["id"], lease["lease_token"], "paid")
            lab.say(f"a new worker pays the invoice through {node}, of the cluster {cluster_id}")
            # The chart shows only recorded requests, and this client's are not recorded.
            await lab.submit(Process(f"payer-{node}"), node, type="echo", data="receipt")
        await client.leave(worker_id)
    return len(leases)


SHEET = Sheet(
    name="two-clusters",
    question="A cluster is rescued from one disk, and then the two lost disks return. Who serves?",
    prediction="Does the majority rule prevent two clusters? How often is the invoice paid?",
    explanation=(
        "Two majorities of one cluster share a node, which remembers what the first has decided. A"
        " rescue gives that up: it makes a new cluster without the consent of an old majority. The"
        " two old disks still are such a majority, and share no disk with the new one. So the"
        " restore records which cluster it replaces, and an old node that meets a new one stops."
    ),
    method=method,
    broken=USUAL._replace(is_restore_replacing=False),
    why_broken=(
        "The operator restores without --replace. The two old nodes elect a leader by all the rules"
        " of Raft, and a worker that starts then pays the invoice again."
    ),
    promises=PROMISES_OF_RESTORES,
    reason="the old nodes met the restored cluster, and stopped",
    reason_broken="the old nodes were a majority too, and the invoice was paid twice",
)
