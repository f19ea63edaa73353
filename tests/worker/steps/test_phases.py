"""The table of phases is whole, and the manual shows it as it is."""

import re
from pathlib import Path
from typing import get_args

from quorate.worker.steps.core.phases import TABLE, Event, Phase, Phases

ROOT = Path(__file__).parents[3]


def test_an_event_moves_each_track_that_takes_it():
    phases = Phases()

    for event in ("finish", "close branches", "show failure"):
        assert phases.take(event)

    assert phases == {"loading", "failed", "finished", "working"}


def test_a_second_request_to_cancel_is_ignored():
    phases = Phases()
    phases.take("request cancel")
    phases.take("show cancel")

    assert not phases.take("request cancel")


def test_the_table_has_all_phases_and_events():
    assert set(TABLE) == set(get_args(Phase))
    assert set().union(*TABLE.values()) == set(get_args(Event))


def test_the_source_asks_only_for_phases_that_exist():
    source = "".join(each.read_text() for each in (ROOT / "quorate/worker/steps").rglob("*.py"))

    assert set(re.findall(r'"([\w ]+)" (?:not )?in [\w.]*phases', source)) <= set(TABLE)


def test_the_manual_has_the_same_table():
    page = (ROOT / "docs/internals/replay.md").read_text()

    rows = re.findall(r"^\|[\w ]+\| `(\w+)` \|[^|\n]+\|(.*)\|$", page, re.MULTILINE)

    assert {name: dict(re.findall(r"(\w[\w ]*) → `(\w+)`", row)) for name, row in rows} == TABLE
