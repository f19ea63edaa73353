"""The value of `quorate backup --until`: a log index, or a time."""

from __future__ import annotations

import re

import click

from quorate.cluster.snapshots.offline import Until
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.ids import wall_ms

_INDEX_MIN = 2  # Every log begins with an entry that changes nothing.


def parse_until(
    _context: click.Context, _option: click.Parameter, text: str | None
) -> Until | None:
    """Parse the value of `--until`. Click calls this as the option's callback."""
    if text is None:
        return None
    if re.fullmatch("[0-9]{1,19}", text) and int(text) >= _INDEX_MIN:
        return Until(log_index=int(text))
    if (date_ms := timestamps.parse(text)) is not None:
        if date_ms > wall_ms():
            raise click.BadParameter(f"{text} is in the future; check the date and the time zone")
        return Until(date_ms=date_ms)
    raise click.BadParameter(
        f"{text[:64]!r} is neither a log index from {_INDEX_MIN} on, nor a time with its zone such "
        "as 2030-01-31T09:30:00Z"
    )
