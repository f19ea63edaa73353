"""The dates of events, which themselves have only cluster time.

Wall time *leads* cluster time by a constant, until cluster time stands still in an outage. So the
state records at which entries the lead has changed, and no event needs to store a date.
"""

from __future__ import annotations

from bisect import bisect_right
from operator import itemgetter
from typing import Final

from quorate.base.values.events import Event
from quorate.base.values.rule_versions import AUDIT_FROM
from quorate.cluster.state_machine.event_history import Entry
from quorate.cluster.state_machine.state import State

TOLERANCE_MS: Final = 20  # A busy leader may be interrupted between reading its two clocks.
LEADS_MAX: Final = 1_024


def note_lead(state: State) -> None:
    """Record the current lead if it has changed. Call this for each log entry."""
    leads, lead_ms = state.wall_leads, state.now.wall_ms - state.now.cluster_ms
    if leads and abs(lead_ms - leads[-1][1]) <= TOLERANCE_MS:
        return
    if state.machine_version >= AUDIT_FROM:
        state.wall_leads = (*leads[1 - LEADS_MAX :], (state.now.index, lead_ms))


def date_ms(state: State, event: Event | Entry) -> int | None:
    """The calendar time of an event; None if an outage of unknown length may have followed it."""
    if place := bisect_right(state.wall_leads, event.index, key=itemgetter(0)):
        lead_ms = state.wall_leads[place - 1][1]
    elif event.term == state.now.term:  # No lead is recorded, but no leader has changed since.
        lead_ms = state.now.wall_ms - state.now.cluster_ms
    else:
        return None
    return event.time_ms + lead_ms + state.calendar_offset_ms
