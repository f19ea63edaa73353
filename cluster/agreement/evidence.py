"""The evidence files that a node writes after it has halted or diverged. It never deletes them.

Each incident has a JSON report, and a diverged node also saves its state. The reports outlive a
restart and control what the node does next. It heals by itself only if no report says that it was
healed before, and it starts out of service if a report says that it was not healed.
"""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from quorate.cluster.agreement.trouble import Trouble
from quorate.cluster.raft.storage import Files, Storage, write_file

_PREFIX, _REPORT, _STATE = "evidence-", ".json", ".backup"


class Incident(msgspec.Struct, frozen=True):
    """The content of a report."""

    version: str  # The version of Quorate that wrote the report.
    trouble: Trouble
    is_healed: bool = False


class Summary(NamedTuple):
    """A summary of all reports in a data directory."""

    heals: int  # How often the node was healed.
    unhealed: Trouble | None  # An incident from which the node has not been healed.


def state_name(trouble: Trouble) -> str:
    """The name of the file for the diverged state."""
    return f"{_PREFIX}{trouble.index}{_STATE}"


def write(storage: Storage, incident: Incident) -> None:
    """Write or replace the report. This blocks, and raises `OSError`."""
    content = msgspec.json.format(msgspec.json.encode(incident))
    write_file(storage, f"{_PREFIX}{incident.trouble.index}{_REPORT}", content)


def names(files: Files) -> list[str]:
    """The reports that an operator has not removed yet."""
    return [name for name in files.names() if name.startswith(_PREFIX) and name.endswith(_REPORT)]


def read(files: Files) -> Summary:
    """Read all reports. A damaged report counts as a heal, so the node does not heal again."""
    heals, unhealed = 0, None
    for name in names(files):
        try:
            incident = msgspec.json.decode(files.read(name), type=Incident)
        except (OSError, ValueError, msgspec.DecodeError):
            heals += 1
            continue
        if incident.is_healed:
            heals += 1
        else:
            unhealed = incident.trouble
    return Summary(heals, unhealed)
