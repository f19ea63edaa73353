"""The summary of a run: what was lost, the longest time without a write, and why."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.chaos.checkers.accounting import account
from quorate.chaos.checkers.evidence import Evidence, Fault
from quorate.chaos.lab.history import Gap, Row, acknowledgements, longest_outage


def summary(evidence: Evidence, *, finding: str, reason: str) -> str:
    """Describe a run in one or two sentences, with the most important fact first.

    *finding* says what was lost, or is empty if nothing was. *reason* is a clause that explains the
    verdict. If *reason* is empty, the summary instead names the fault that was active during the
    longest write outage.
    """
    gap = longest_outage(evidence.rows)
    is_down = gap is not None and _never_ended(gap, evidence.rows)
    lost = finding or f"none of {len(account(evidence).acknowledged):,} acknowledged tasks was lost"
    outage_clause = "no client sent a write"
    if gap is not None:
        outage_clause = f"the longest cluster-wide write outage was {gap.seconds:.2f} s"
        if is_down:
            outage_clause = "writes never resumed"
        if not reason and (fault := _fault_during(gap, evidence.faults)):
            outage_clause += f", {fault}"
    figures = f"{lost}, and {outage_clause}"
    # If the cluster is still down, its tasks cannot be checked, so the reason matters most.
    clauses = (figures, reason) if finding and not is_down else (reason, figures)
    return " ".join(f"{clause[0].upper()}{clause[1:]}." for clause in clauses if clause)


def _never_ended(gap: Gap, rows: Sequence[Row]) -> bool:
    """Whether clients sent new submissions after the gap began, and none was acknowledged."""
    has_tried = any(row.f == "submit" and row.invoked >= gap.since for row in rows)
    return has_tried and all(at <= gap.since for at in acknowledgements(rows))


def _fault_during(gap: Gap, faults: Sequence[Fault]) -> str:
    """Name the fault that was in progress during the gap; if there were several, the last one."""
    end = gap.since + gap.seconds
    during = [fault for fault in faults if fault.injected < end and fault.healed > gap.since]
    if not during:
        return ""
    fault = max(during, key=lambda fault: fault.injected)
    return f"during the fault '{fault.name}' on {fault.target}"
