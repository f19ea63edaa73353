"""Compare plain submissions with those that each have their own `key` and `meta`.

It runs a node's code for a WebSocket message of `submit` calls, without sockets, disk or Raft.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from statistics import median
from typing import Any, cast

from benchmarks.machine_parts.driver import ENTRY_COMMANDS, Driver
from benchmarks.results import Result, Results
from quorate.cluster.results import Committed
from quorate.cluster.state_machine.commands import Command
from quorate.gateway.access.roles import OPEN
from quorate.gateway.server.arrival_order import ArrivalOrder
from quorate.gateway.server.service import Service
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.gateway.submitting import submissions, submit_groups
from quorate.protocol.wire import frames
from quorate.protocol.wire.encoding import Format, pack
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.preferences import MINIMAL

RATIO_MAX = 2
TASKS_PER_ROUND = 5_000  # A million tasks make 200 rounds.
OPTIONS: Mapping[str, Callable[[int], dict[str, object]]] = {
    "plain": lambda _: {},
    "key and meta": lambda number: {"key": f"order-{number}", "meta": {"order": str(number)}},
}


class _Node:
    """What `submit_groups.submit` needs of a `Service`. It applies each command at once."""

    def __init__(self) -> None:
        self.driver = Driver()
        self.defaults = SubmitDefaults()
        self.knows_rules = True
        self.first_writes = ArrivalOrder()

    async def propose(self, command: Command[Any]) -> Committed[Any]:
        return Committed(self.driver.do(command).replies[0], self.driver.index, 1)


def measure_submissions(tasks: int) -> Results:
    """Measure the validation alone, and the whole way from a message to the applied state."""
    validating: defaultdict[str, list[float]] = defaultdict(list)
    submitting: defaultdict[str, list[float]] = defaultdict(list)
    nodes = {name: _Node() for name in OPTIONS}

    async def run() -> None:
        for round_ in range(tasks // TASKS_PER_ROUND):
            for name, node in nodes.items():
                first = 2 * round_ * ENTRY_COMMANDS
                validating[name].append(_validate(node, _bodies(name, first)))
                submitting[name].append(await _submit(node, _bodies(name, first + ENTRY_COMMANDS)))

    asyncio.run(run())
    return {"options_validation_ratio": _ratio(validating), "options_ratio": _ratio(submitting)}


def _bodies(name: str, first: int) -> list[dict[str, object]]:
    return [
        {"id": new_id(), "type": "benchmark", "data": {"order": number}, **OPTIONS[name](number)}
        for number in range(first, first + ENTRY_COMMANDS)
    ]


def _validate(node: _Node, bodies: list[dict[str, object]]) -> float:
    start = time.thread_time()
    for body in bodies:
        submissions.new_task(body, {}, node.defaults, Format.MSGPACK)
    return time.thread_time() - start


async def _submit(node: _Node, bodies: list[dict[str, object]]) -> float:
    prefer = {"prefer": MINIMAL}
    message = pack([["call", n, "submit", body, prefer] for n, body in enumerate(bodies, start=1)])
    start = time.thread_time()
    calls = [
        *filter(submit_groups.fits, cast("list[frames.CallFrame]", frames.read_calls(message)))
    ]
    outcomes = await submit_groups.submit(cast("Service", node), calls, OPEN)
    taken = time.thread_time() - start
    assert [type(each) for each in outcomes] == [bytes] * len(bodies), "a call failed"
    return taken


def _ratio(seconds: Mapping[str, list[float]]) -> Result:
    each_us = {name: median(each) / ENTRY_COMMANDS * 1e6 for name, each in seconds.items()}
    return Result(
        value=each_us["key and meta"] / each_us["plain"],
        bar=RATIO_MAX,
        details={"us_per_task": {name: round(us, 2) for name, us in each_us.items()}},
    )
