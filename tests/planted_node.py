"""A node with a bug that tasks of the type `poison` set off: `planted_node.py BUG node …`."""

from __future__ import annotations

import os
import sys
from contextlib import ExitStack
from functools import partial

os.environ["QUORATE_INTERPRETED"] = "1"

from quorate.chaos.simulation.bugs.patching import replace
from quorate.cluster.state_machine.records.archive import ArchiveSettings
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import submissions, transitions
from quorate.node.cli import main
from quorate.node.commands import node

# The function that raises, and how its arguments give the type of its task.
RAISING = {
    "submission": (submissions, "_add", lambda _state, news: news[0].spec.type),
    "timer": (transitions, "make_ready", lambda _state, task: task.spec.plain.type),
    "upkeep": (State, "removed_archived", lambda _state, _id, of, *_rest: of.type),
}


def raising(type_of, original):
    def planted(*arguments):
        if type_of(*arguments) == "poison":
            raise KeyError(4711)
        return original(*arguments)

    return planted


def hiding(original):
    """The events of such a task differ, because it gets another id."""
    return lambda state, news: original(
        state, tuple(n._replace(id=n.id[::-1]) if n.spec.type == "poison" else n for n in news)
    )


if __name__ == "__main__":
    bug = sys.argv.pop(1)
    with ExitStack() as stack:
        if bug == "divergence":
            replace(stack, submissions, "_add", hiding)
        else:
            owner, name, type_of = RAISING[bug]
            replace(stack, owner, name, partial(raising, type_of))
        archive = ArchiveSettings(block_rows=4, after_ms=100)
        replace(stack, node, "ReplicaSettings", lambda made: partial(made, archive=archive))
        main()
