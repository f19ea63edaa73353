"""Measure how long clients wait during a rolling upgrade, compared with a plain rolling restart.

Each round begins with a cluster of the last release. Its nodes are restarted one by one. Then
the cluster is upgraded to the current version, downgraded, and restarted again. Meanwhile, clients
of both versions send requests. The plain rolling restart is measured both at the beginning and at
the end, because the state grows during a round.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import sys
import tempfile
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from statistics import median

from quorate.base.compiled import INTERPRETED
from tests.upgrade.released import LAST, NotInHistory, unpack
from tests.upgrade.rolling import TODAY, rolling

HTTP_PORT, RAFT_PORT = 21_300, 21_400
RESTART, UPGRADE, WAY_BACK = "restart", "upgrade", "way back"

Waits = dict[str, list[float]]


async def measure(rounds: int) -> Waits:
    """Run the rounds. Return the clients' longest wait in each phase, in seconds, by phase name."""
    waits: Waits = defaultdict(list)
    with tempfile.TemporaryDirectory(prefix="quorate-upgrade-") as directory:
        root = unpack(LAST, Path(directory) / "released")
        for number in range(1, rounds + 1):
            for name, seconds in await _round(root, Path(directory, f"round{number}")):
                waits[name].append(seconds)
            print(f"finished round {number} of {rounds}", file=sys.stderr)
    return waits


async def _round(root: Path, data: Path) -> Sequence[tuple[str, float]]:
    async with rolling(data, root, http_port=HTTP_PORT, raft_port=RAFT_PORT) as run:
        async with run.clients(root):
            await run.work()
            await run.phase(RESTART, run.former)
            await run.phase(UPGRADE, TODAY)
            await run.phase(WAY_BACK, run.former)
            await run.phase(RESTART, run.former)
        if run.unanswered:
            raise AssertionError(f"request without a response: {run.unanswered[0]}")
        return run.longest_waits()


def main() -> int:
    """Print the longest waits and their ratios as one line of JSON.

    The exit status is 2 if the released version is not in the repository's history.
    """
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    # The released version runs as plain Python. For a fair comparison, do not use the compiled
    # modules of the current version.
    os.environ[INTERPRETED] = "1"
    try:
        waits = asyncio.run(measure(options.rounds))
    except NotInHistory as error:
        print(error, file=sys.stderr)
        return 2
    typical = {name: median(seconds) for name, seconds in waits.items()}
    told = {
        "longest_wait_seconds": {
            name: [round(each, 3) for each in seconds] for name, seconds in waits.items()
        },
        "ratio_to_restart": {
            name: round(typical[name] / typical[RESTART], 2) for name in (UPGRADE, WAY_BACK)
        },
    }
    print(json.dumps(told))
    return 0


if __name__ == "__main__":
    sys.exit(main())
