"""Memory estimates for schedules, like those in `records/sizes.py`."""

from __future__ import annotations

from typing import Final

from quorate.cluster.state_machine.records.sizes import (
    blob_bytes,
    extras_bytes,
    text_bytes,
    words_bytes,
)
from quorate.cluster.state_machine.schedules.records import Definition, Schedule

SCHEDULE_BYTES: Final = 2_000  # Size of a schedule, including its next run times.


def schedule_bytes(schedule: Schedule) -> int:
    """Size of a schedule without its tasks."""
    size = SCHEDULE_BYTES + definition_bytes(schedule.definition) + text_bytes(schedule.note)
    return size + sum(map(text_bytes, schedule.owners))


def definition_bytes(definition: Definition) -> int:
    """Size of a schedule's definition."""
    size = words_bytes(definition.spec) + blob_bytes(definition.payload)
    size += sum(map(text_bytes, definition.timing.cron))
    return size if definition.extras is None else size + extras_bytes(definition.extras)
