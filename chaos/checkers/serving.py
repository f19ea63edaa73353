"""Check that the cluster serves again after the faults, and that the run was a valid test."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Sequence

from quorate.chaos.checkers.accounting import FINAL
from quorate.chaos.checkers.evidence import Evidence, Fault
from quorate.chaos.checkers.verdicts import Verdict, broken, held, inconclusive
from quorate.chaos.lab.history import Row, Type

IN_A_ROW = 10  # How many consecutive writes must succeed through each node after the last fault.
PROBE = "probe"  # Name prefix of the clients that test each node with writes after the last fault.


def liveness(evidence: Evidence) -> Verdict:
    """After the last fault, ten writes in a row succeed through every node, and queues drain."""
    if not evidence.nodes:
        return inconclusive(0, "no nodes were recorded for this run")
    by_node: dict[str, list[Row]] = defaultdict(list)
    for row in evidence.rows:
        if row.process.startswith(PROBE) and row.invoked >= evidence.healed:
            by_node[str(row.args.get("node", row.node))].append(row)
    for node in evidence.nodes:
        rows = sorted(by_node[node], key=lambda row: row.invoked)
        failed = [row for row in rows[-IN_A_ROW:] if row.type is not Type.OK]
        if failed:
            return broken(len(rows), f"{node} did not serve again after the last fault", *failed)
        if len(rows) < IN_A_ROW:
            why = f"only {len(rows)} writes were sent to {node} after the last fault"
            return inconclusive(len(rows), why)
    if evidence.final is None:
        return inconclusive(IN_A_ROW, "the final status of the tasks was not read")
    waiting = [
        task_id
        for task_id, status in evidence.final.items()
        if status is not None and status not in FINAL
    ]
    if waiting and not evidence.is_drained:
        return inconclusive(len(waiting), f"{len(waiting)} tasks had not ended when the run ended")
    if waiting:
        return broken(len(waiting), f"{len(waiting)} tasks never ended", *sorted(waiting))
    return held(IN_A_ROW * len(evidence.nodes))


def not_vacuous(evidence: Evidence) -> Verdict:
    """Every fault took effect while there was traffic; otherwise the run proves nothing."""
    request_times = sorted(row.invoked for row in evidence.rows)
    for fault in evidence.faults:
        if why := why_ineffective(fault, request_times):
            return inconclusive(0, why, fault)
    successes = sum(row.type is Type.OK for row in evidence.rows)
    if successes < evidence.successes_min:
        why = f"only {successes} requests succeeded, at least {evidence.successes_min} are needed"
        return inconclusive(successes, why)
    return held(successes, f"faults with an effect: {len(evidence.faults)}")


def why_ineffective(fault: Fault, request_times: Sequence[float]) -> str | None:
    """Return why *fault* tested nothing, or None if it took effect while clients sent requests.

    *request_times* holds the times at which requests were sent, earliest first.
    """
    ineffective = [name for name, count in fault.bites.items() if count <= 0]
    if ineffective or not fault.bites:
        what = ", ".join(f"{name}: 0" for name in ineffective) or "nothing was counted"
        return f"the fault '{fault.name}' on {fault.target} had no effect ({what})"
    if bisect_left(request_times, fault.injected) == bisect_right(request_times, fault.healed):
        return f"no request was sent during the fault '{fault.name}'"
    return None
