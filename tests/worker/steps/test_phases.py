"""The table of phases is whole, and the manual shows it as it is."""

import re
from pathlib import Path
from typing import get_args

from quorate.worker.steps.core import phases as tracks
from quorate.worker.steps.core.phases import Event, Phases

ROOT = Path(__file__).parents[3]
TRACKS = {
    "steps": (tracks.STEPS, tracks.StepsPhase),
    "cancellation": (tracks.CANCELLATION, tracks.CancellationPhase),
    "handler": (tracks.HANDLER, tracks.HandlerPhase),
    "lease": (tracks.LEASE, tracks.LeasePhase),
}
TABLE = tracks.STEPS | tracks.CANCELLATION | tracks.HANDLER | tracks.LEASE


def test_an_event_moves_each_track_that_takes_it():
    phases = Phases()

    for event in ("finish", "close branches", "show failure"):
        assert phases.take(event)

    assert [getattr(phases, e) for e in TRACKS] == ["loading", "failed", "finished", "working"]


def test_a_second_request_to_cancel_is_ignored():
    phases = Phases()
    phases.take("request cancel")
    phases.take("show cancel")

    assert not phases.take("request cancel")


def test_the_table_has_all_phases_and_events():
    for table, phase in TRACKS.values():
        assert set(table) == set(get_args(phase))
    assert set().union(*TABLE.values()) == set(get_args(Event))


def test_no_two_tracks_share_a_phase():
    assert len(TABLE) == sum(len(table) for table, _phase in TRACKS.values())


def test_the_manual_has_the_same_table():
    page = (ROOT / "docs/internals/replay.md").read_text()

    rows = re.findall(r"^\|[\w ]+\| `(\w+)` \|[^|\n]+\|(.*)\|$", page, re.MULTILINE)

    assert {name: dict(re.findall(r"(\w[\w ]*) → `(\w+)`", row)) for name, row in rows} == TABLE
