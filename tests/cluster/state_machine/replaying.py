"""Applies a generated log to a state machine, so that results can be compared byte for byte.

`python -m tests.cluster.state_machine.replaying` prints the result. Tests use this command to
compare processes with different hash seeds.
"""

from __future__ import annotations

import json
import random
from collections.abc import Iterable
from hashlib import blake2b
from typing import Any

from quorate.cluster import codec
from quorate.cluster.state_machine.machine import Applied, Deadline, StateMachine
from tests.cluster.state_machine.workload import entries

SEED = 7
ENTRIES = 500
DUMPED_EVERY = 25


def step(machine: StateMachine, raw: bytes, index: int) -> Applied:
    """Apply an entry as a replica does."""
    entry = codec.unpack_entry(raw)
    applied = machine.apply_entry(
        [command for group in entry.groups for command in group.commands],
        index=index,
        term=1,
        cluster_time_ms=entry.cluster_time_ms,
        wall_time_ms=entry.wall_time_ms,
    )
    machine.seal(raw, codec.pack_outcome(machine, applied))
    return applied


def outcome(machine: StateMachine, raw: bytes, index: int) -> tuple[Applied, bytes, Deadline]:
    """The replies and events of an entry, the hash, and the next deadline."""
    replies, events = step(machine, raw, index)
    # Exceptions are compared by identity.
    replies = tuple(repr(each) if isinstance(each, Exception) else each for each in replies)
    return Applied(replies, events), machine.state_hash, machine.next_deadline()


def replay(log: Iterable[bytes]) -> dict[str, Any]:
    """Replay a whole log: its running hash, its snapshots on the way, and the counts of events."""
    machine = StateMachine()
    dumps, outcomes = blake2b(), blake2b()
    ops: dict[str, int] = {}
    kinds: dict[str, int] = {}
    evicted = 0
    for index, raw in enumerate(log, start=1):
        for group in codec.unpack_entry(raw).groups:
            for command in group.commands:
                ops[command.op] = ops.get(command.op, 0) + 1
        applied = step(machine, raw, index)
        outcomes.update(repr(applied).encode())  # The state's hash leaves out most of a reply.
        for event in applied.events:
            kinds[str(event.kind)] = kinds.get(str(event.kind), 0) + 1
            evicted += event.error == "evicted"
        if index % DUMPED_EVERY == 0:
            for section in codec.dump_state_machine(machine):
                dumps.update(section)
    return {
        "state_hash": machine.state_hash.hex(),
        "dumps": dumps.hexdigest(),
        "outcomes": outcomes.hexdigest(),
        "ops": ops,
        "kinds": kinds,
        "evicted": evicted,
    }


if __name__ == "__main__":
    print(json.dumps(replay(entries(random.Random(SEED), ENTRIES))))  # noqa: T201 - Tests read it.
