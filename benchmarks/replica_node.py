"""One node of the replica benchmark: a real replica without a gateway, controlled over stdin.

As in a real node, it runs on uvloop and syncs every write. It can use `NoopStateMachine`, which
accepts every command and does nothing, to measure the cost of replication alone.
"""

from __future__ import annotations

import asyncio
import cProfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, cast

import uvloop

from benchmarks.control import serve, settings
from benchmarks.load import Load, make_commands
from quorate.cluster.errors import QuorateError
from quorate.cluster.host import Host
from quorate.cluster.replica import Replica
from quorate.cluster.replication.status import Role
from quorate.cluster.results import Consistency
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.snapshots.recovery import Recovered
from quorate.cluster.state_machine.commands import Command, RaiseVersion
from quorate.cluster.state_machine.machine import Applied, StateMachine
from quorate.cluster.state_machine.records.tasks import Moment
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.node.runtime import tidied

_POLL_SECONDS = 0.002
_PROBE_SECONDS = 0.2  # How long one probe of an isolated leader may take.


class NoopStateMachine:
    """A state machine that ignores all commands and only keeps the clocks.

    It wraps a real one instead of inheriting from it, because compiled classes allow no subclasses.
    """

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine

    def __getattr__(self, name: str) -> Any:
        return getattr(self._machine, name)

    def apply_entry(
        self,
        commands: Sequence[Command[Any]],
        *,
        index: int,
        term: int,
        cluster_time_ms: int,
        wall_time_ms: int,
    ) -> Applied:
        """Record the index, the term and the clocks."""
        state = self._machine.state
        state.now = Moment(
            index,
            term,
            max(state.now.cluster_ms, cluster_time_ms),
            max(state.now.wall_ms, wall_time_ms),
        )
        for command in commands[:1]:
            # Do not ignore `RaiseVersion`: the leader would repeat it until the state has the new
            # version.
            if isinstance(command, RaiseVersion):
                state.machine_version = command.version
        return Applied((None,) * len(commands), ())


class NoopReplica(Replica):
    """A replica with `NoopStateMachine`."""

    def __init__(self, settings: ReplicaSettings, *, host: Host, recovered: Recovered) -> None:
        super().__init__(settings, host=host, recovered=recovered)
        self.machine = cast("StateMachine", NoopStateMachine(recovered.machine))


class Node:
    """The parent process can call each public method as an operation."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._stop = asyncio.Event()
        self._profile = cProfile.Profile()

    async def status(self) -> dict[str, Any]:
        """Return the role, the term and the log indexes that this node reports."""
        status = self._replica.status()
        return {
            "is_leader": status.role is Role.LEADER,
            "leader": status.leader,
            "term": status.term,
            "commit_index": status.commit_index,
            "applied_index": status.applied_index,
            "has_quorum": status.has_quorum,
            "reachable": sum(member.is_reachable for member in status.members),
        }

    async def propose(self, *, prefix: int, timeout_seconds: float = 10.0) -> dict[str, Any]:
        """Write once; return the log index and the monotonic time of the acknowledgement."""
        command = next(make_commands(prefix, tasks=1, payload_bytes=100, is_recycled=False))
        committed = await self._replica.propose(command, timeout_seconds=timeout_seconds)
        return {"at": time.monotonic(), "index": committed.index}

    async def read(self, *, timeout_seconds: float = 10.0) -> dict[str, Any]:
        """Do one linearizable read; return the log index and the time of the answer."""
        answered = await self._replica.read(GetCounts(), timeout_seconds=timeout_seconds)
        return {"at": time.monotonic(), "index": answered.index}

    async def reach(self, *, index: int, timeout_seconds: float) -> float:
        """Wait until this node has applied *index*, and return the monotonic time at that point."""
        await self._replica.read(
            GetCounts(),
            consistency=Consistency.STALE,
            min_index=index,
            timeout_seconds=timeout_seconds,
        )
        return time.monotonic()

    async def load(
        self,
        *,
        prefix: int,
        proposers: int = 1,
        count: int | None = None,
        per_second: float | None = None,
        tasks: int = 1,
        payload_bytes: int = 100,
        is_recycled: bool = False,
    ) -> dict[str, Any]:
        """Propose *count* commands or, if it is None, continue until `stop_load` is called."""
        self._stop.clear()
        commands = make_commands(
            prefix, tasks=tasks, payload_bytes=payload_bytes, is_recycled=is_recycled
        )
        load = Load(self._replica.propose, stop=self._stop)
        return await load.run(commands, proposers=proposers, count=count, per_second=per_second)

    async def stop_load(self) -> None:
        """Stop every `load` call that was started without a *count*."""
        self._stop.set()

    async def watch_deposition(self, *, prefix: int) -> dict[str, float]:
        """Send reads and writes to this leader until it has stepped down.

        Returns:
            When the node last answered a read or write, and when it stepped down.
        """
        served_at = [time.monotonic()]
        probes = [
            asyncio.create_task(self._probe(self.read, served_at)),
            asyncio.create_task(
                self._probe(lambda **o: self.propose(prefix=prefix, **o), served_at)
            ),
        ]
        while self._replica.status().role is Role.LEADER:  # noqa: ASYNC110 - a replica has no step-down event to wait for.
            await asyncio.sleep(_POLL_SECONDS)
        deposed_at = time.monotonic()
        # Keep probing briefly, in case the node still answers requests after stepping down.
        await asyncio.sleep(2 * _PROBE_SECONDS)
        for probe in probes:
            probe.cancel()
        await asyncio.gather(*probes, return_exceptions=True)
        return {"served_at": served_at[0], "deposed_at": deposed_at}

    async def snapshot(self) -> float:
        """Take a snapshot of the current state; return its duration in seconds."""
        start = time.monotonic()
        # The replica has no public method for this, because only benchmarks need it.
        await asyncio.shield(self._replica._snapshots.take())
        return time.monotonic() - start

    async def start_profile(self) -> None:
        """Start to profile everything on the event loop."""
        self._profile.enable()

    async def stop_profile(self, *, path: str) -> None:
        """Stop profiling and write the profile for `pstats`."""
        self._profile.disable()
        self._profile.dump_stats(path)

    async def _probe(self, ask: Any, served_at: list[float]) -> None:
        while True:
            try:
                answer = await ask(timeout_seconds=_PROBE_SECONDS)
                served_at[0] = max(served_at[0], answer["at"])
            except QuorateError:
                pass
            await asyncio.sleep(_POLL_SECONDS)


OPERATIONS = (
    "status",
    "propose",
    "read",
    "reach",
    "load",
    "stop_load",
    "snapshot",
    "watch_deposition",
    "start_profile",
    "stop_profile",
)


async def main() -> None:
    """Start the node with the given settings, and serve the parent process's requests."""
    wanted = settings()
    replica_type = NoopReplica if wanted["machine"] == "noop" else Replica
    replica = await replica_type.start(
        ReplicaSettings(
            node_id=wanted["node_id"],
            members=wanted["members"],
            data=Path(wanted["data"]),
            http="127.0.0.1:80",
        )
    )
    node = Node(replica)
    with tidied():
        await serve({name: getattr(node, name) for name in OPERATIONS})
    await replica.stop()


if __name__ == "__main__":
    uvloop.run(main())
