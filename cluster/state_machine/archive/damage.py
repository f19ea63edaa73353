"""Which tasks and blocks depend on *lost* bodies: those that no member has. It reads no body.

Only a query may ask this, because the state does not know which bodies are lost.
"""

from __future__ import annotations

from collections.abc import Collection, Container

from quorate.base.values.payloads import Stored
from quorate.cluster.state_machine import packing
from quorate.cluster.state_machine.archive import rows
from quorate.cluster.state_machine.archive.records import Block
from quorate.cluster.state_machine.records.tasks import Task


def is_damaged(task: Task, lost: Container[Stored]) -> bool:
    """Whether any body of *task* is lost: its data, its result, its output, or that of a step."""
    return any(stored in lost for stored in rows.bodies_of(task))


def ranges_of(lost: Collection[Stored]) -> dict[int, None]:
    """The argument for `may_refer_to`."""
    return dict.fromkeys(packing.ranges_of(lost))


def may_refer_to(block: Block, ranges: Container[int]) -> bool:
    """Whether a row of *block* may have a body in these ranges."""
    return block.manifest is not None and any(number in ranges for number in block.manifest.ranges)
