"""A worker is frozen until its lease has expired, and then reports an outdated result."""

from __future__ import annotations

import asyncio
import re
from functools import partial

from quorate.base.values.events import Event
from quorate.chaos.checkers.events import is_task_event
from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.cluster import within
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.setting import Setting
from quorate.node.local.cluster import wait_until

TASK_SECONDS = 2.0
PATIENCE_SECONDS = 25.0  # For the takeover, which needs about 15 s, and again for the refusal.


async def method(lab: Lab) -> None:
    process, node = Process("learner"), lab.target.nodes[0]
    row = await lab.submit(process, node, type="sleep", data=TASK_SECONDS)
    task_id = row.args["id"]
    first = await lab.seen(partial(is_task_event, "leased", task_id))
    await asyncio.sleep(TASK_SECONDS / 4)  # No event says that the handler has started.
    sessions = {lab.target.session_of(name): name for name in lab.target.workers}
    holder = sessions[first.worker_id]
    lab.say(f"{holder} runs the task under lease {first.lease_token}")
    async with (
        lab.traffic(clients=2),
        lab.frozen(holder),
        within(PATIENCE_SECONDS, "another worker completes the task"),
    ):
        second = await lab.seen(partial(_is_later_lease, first))
        lab.say(f"another worker runs it under lease {second.lease_token}")
        done = await lab.seen(partial(is_task_event, "completed", task_id))
        lab.expect(
            "the task is completed under the newer lease",
            f"lease {done.lease_token}",
            is_met=done.lease_token == second.lease_token,
        )
    refusal = partial(_logged_refusal, lab, holder, task_id)
    reason = await wait_until(refusal, what="the late result", timeout_seconds=PATIENCE_SECONDS)
    lab.expect("the first worker's late result is refused", reason, is_met="superseded" in reason)


def _is_later_lease(first: Event, event: Event) -> bool:
    return event.kind == "leased" and event.task_id == first.task_id and event != first


async def _logged_refusal(lab: Lab, worker: str, task_id: str) -> str | None:
    """Why the cluster refused the result, from the worker's log. A refusal has no event."""
    logs = await asyncio.to_thread(lab.target.logs)
    found = re.search(f"{task_id}: the call 'complete' was rejected: (.*)", logs[worker])
    return found[1] if found else None


SHEET = Sheet(
    name="zombie-worker",
    question=(
        "A worker freezes until its lease has expired, then continues. Who completes the task?"
    ),
    prediction="Does the frozen worker know that it has lost its lease? Whose result is accepted?",
    explanation=(
        "Leases expire by the cluster's clock, and a frozen worker sends no heartbeats. So its"
        " task is leased to another worker, under a higher token. When the first worker continues,"
        " it reports its result with the old token, and the cluster refuses it with 409. A"
        " database that your handlers write to can check the same token to refuse writes from an"
        " outdated lease."
    ),
    method=method,
    broken=Setting(workers=1),
    why_broken="There is no other worker that could run the task.",
    reason="another worker got a newer lease, and the frozen worker's late result was refused",
    reason_broken="the task waited, because no other worker could take over from the frozen one",
)
