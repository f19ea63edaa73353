"""One node of unmodified pysyncobj, set up as in its README, for comparison.

The node is a `SyncObj` with a replicated method. It ticks on its own thread and never syncs its
journal. Acknowledged commands can therefore be lost (docs/raft.md); only its speed is of interest.
"""

from __future__ import annotations

import asyncio
import threading
import time
from typing import Any

from pysyncobj import SyncObj, SyncObjConf, replicated

from benchmarks.control import serve, settings


class Counter(SyncObj):
    """The example counter from pysyncobj's README, with a payload added to each command."""

    def __init__(self, address: str, partners: list[str], journal: str) -> None:
        super().__init__(address, partners, SyncObjConf(journalFile=journal))
        self.__counter = 0

    @replicated
    def add(self, payload: bytes) -> int:  # noqa: ARG002 - the payload is replicated, but never used.
        """Count one command."""
        self.__counter += 1
        return self.__counter


class Node:
    """The parent process can call each public method as an operation."""

    def __init__(self, counter: Counter) -> None:
        self._counter = counter

    async def status(self) -> dict[str, Any]:
        """Whether the node is ready, and which node it considers the leader."""
        leader = self._counter._getLeader()
        return {
            "is_ready": self._counter.isReady(),
            "leader": None if leader is None else leader.address,
        }

    async def load(self, *, count: int, proposers: int, payload_bytes: int) -> dict[str, Any]:
        """Propose *count* commands, *proposers* at a time."""
        return await asyncio.to_thread(self._load, count, proposers, bytes(payload_bytes))

    def _load(self, count: int, proposers: int, payload: bytes) -> dict[str, Any]:
        waits: list[float] = []
        failures = 0
        lock = threading.Lock()
        left = iter(range(count - proposers))
        running = threading.Semaphore(0)

        def propose() -> None:
            start = time.perf_counter()

            def answered(_result: Any, error: int) -> None:  # Runs on pysyncobj's thread.
                nonlocal failures
                with lock:
                    if error:
                        failures += 1
                    else:
                        waits.append(time.perf_counter() - start)
                    has_more = next(left, None) is not None
                if has_more:
                    propose()
                else:
                    running.release()

            self._counter.add(payload, callback=answered)

        start = time.monotonic()
        for _ in range(proposers):
            propose()
        for _ in range(proposers):
            running.acquire()
        seconds = time.monotonic() - start
        waits.sort()
        return {
            "operations": len(waits),
            "per_second": len(waits) / seconds,
            "p50_ms": waits[len(waits) // 2] * 1e3 if waits else None,
            "errors": failures,
        }


async def main() -> None:
    """Start the node with the given settings, and serve the parent process's requests."""
    wanted = settings()
    counter = Counter(wanted["address"], wanted["partners"], wanted["journal"])
    node = Node(counter)
    await serve({"status": node.status, "load": node.load})
    counter.destroy()


if __name__ == "__main__":
    asyncio.run(main())
