"""Selects the faults of a soak that had an effect while there was traffic. Pure functions."""

from __future__ import annotations

from dataclasses import replace

from quorate.chaos.checkers import Evidence
from quorate.chaos.checkers.evidence import Fault
from quorate.chaos.checkers.serving import why_ineffective


def ineffective_faults(evidence: Evidence) -> list[Fault]:
    """Return the faults that had no measured effect, or during which no client sent a request."""
    request_times = sorted(row.invoked for row in evidence.rows)
    return [fault for fault in evidence.faults if why_ineffective(fault, request_times)]


def without_ineffective(evidence: Evidence) -> Evidence:
    """Leave out each ineffective fault, if another fault with the same name had an effect.

    This way, a single fault that hit an idle node does not make the soak inconclusive. If no fault
    with a certain name had an effect, all faults with this name are kept, and the soak is
    inconclusive.
    """
    idle = ineffective_faults(evidence)
    effective = {fault.name for fault in evidence.faults if fault not in idle}
    kept = [fault for fault in evidence.faults if fault not in idle or fault.name not in effective]
    return replace(evidence, faults=kept)
