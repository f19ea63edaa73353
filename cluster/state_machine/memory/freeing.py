"""Frees a replaced state in small steps, because it may be large.

The parts break their reference cycles explicitly. The garbage collector would not free them,
because a running node excludes old objects from collection (`gc.freeze`).
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.cluster.state_machine.state import State


def free_gradually(state: State) -> Iterator[None]:
    """Free *state*, which must not be in use any more. Each step takes a few milliseconds."""
    # The last part comes first, because parts refer to the records of those before them.
    for part in reversed(list(state.parts)):
        if part.free is not None:
            yield from part.free(state)
        if part.records is not None:
            del state.records[part.records]
        yield
