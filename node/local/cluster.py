"""A local cluster: nodes and workers as child processes on free ports of this host.

`quorate up`, the tests and the chaos experiments use it. It restarts no process by itself and
prints nothing. Its `OutputListener` gets the output of each process, and learns when one ends.
The polling helper `wait_until` is here too.
"""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol, Self, TypeVar

from quorate.base.errors import ConfigurationError, QuorateError
from quorate.base.system.volumes import describe_error
from quorate.client.client import Client
from quorate.cluster.settings import ELECTION_SECONDS
from quorate.node import disk
from quorate.node.local.ports import HOST, PassedOver, passed_over, reserve_places
from quorate.node.memory import NODES_VARIABLE
from quorate.protocol import types
from quorate.runtime.child_process import QUORATE, Child

HTTP_PORT = 5000
RAFT_PORT = 7600
_RAFT_PORT_MAX = 65_000  # The highest first port; it leaves space to skip ports that are in use.


def raft_port_for(http_port: int) -> int:
    """The first Raft port of a cluster with this first HTTP port. Both move together."""
    distance = RAFT_PORT - HTTP_PORT
    return http_port + distance if http_port + distance <= _RAFT_PORT_MAX else http_port - distance


T = TypeVar("T")

POLL_SECONDS = 0.05


async def wait_until(
    condition: Callable[[], Awaitable[T | None]], *, what: str, timeout_seconds: float
) -> T:
    """Poll *condition* until it returns a true value, and return that value.

    Raises:
        TimeoutError: this took too long. The message says that it waited for *what*.
    """
    try:
        async with asyncio.timeout(timeout_seconds):
            while True:
                if value := await condition():
                    return value
                await asyncio.sleep(POLL_SECONDS)
    except TimeoutError:
        raise TimeoutError(f"timed out after {timeout_seconds:g} s waiting for {what}") from None


STOP_TIMEOUT_SECONDS = 30.0  # Long enough for a worker to finish its tasks.
READY_TIMEOUT_SECONDS = 60.0
_ONE_WORKER = {"QUORATE_WORKER_PROCESSES": "1"}  # Whatever the user's environment says.


class ProcessDied(QuorateError):
    """A child process ended unexpectedly. The message has its name and last line of output."""


class OutputListener(Protocol):
    """Gets the processes' output, and learns when one ends. Its methods must not block."""

    def on_line(self, name: str, line: str) -> None:
        """A process wrote a line."""

    def on_exit(self, name: str, status: int) -> None:
        """A process ended; *status* is the negative signal number if a signal killed it."""


class Silent:
    """A listener that ignores everything; the output is still saved in the data directory."""

    def on_line(self, name: str, line: str) -> None:
        """Ignore the line of output."""

    def on_exit(self, name: str, status: int) -> None:
        """Ignore the process's exit."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalSettings:
    """What to start, and where."""

    data: Path
    nodes: int = 3
    workers: int = 3
    http_port: int = HTTP_PORT
    raft_port: int = RAFT_PORT
    # The handler modules that workers import. If empty, workers serve the built-in task types.
    modules: tuple[str, ...] = ()
    slots: int | None = None
    keep_logs: bool = False  # See `quorate worker --keep-logs`.
    lease_seconds: float = 15.0
    election_seconds: float = ELECTION_SECONDS
    # Each node's memory quota. If None, each takes its part of the default.
    memory_bytes_max: int | None = None
    disk_limit: disk.DiskLimit = disk.DEFAULT  # For all nodes together.
    reports: Path | None = None  # See `quorate node --reports`.
    node_program: tuple[str, ...] = QUORATE  # The program that nodes run. See `Child.start`.


class LocalCluster:
    """Runs nodes and workers as child processes, and stops them when the `with` block ends."""

    def __init__(self, settings: LocalSettings, listener: OutputListener | None = None) -> None:
        self.settings = settings
        self.listener = listener or Silent()
        # These are not options, because `programs` may name a release that would reject them.
        self._variables = {
            disk.VARIABLE: str(disk.divided(settings.disk_limit, settings.nodes)),
            NODES_VARIABLE: str(settings.nodes),
        }
        reservations = ExitStack()
        self._free_ports = weakref.finalize(self, reservations.close)
        self.places = reserve_places(
            settings.nodes,
            http_port=settings.http_port,
            raft_port=settings.raft_port,
            until=reservations,
        )
        # The latest process with each name, whether it is running or has ended.
        self.children: dict[str, Child] = {}
        self.given_up: dict[str, str] = {}  # Maps each node that could not start to the reason.
        # Addresses of proxies between nodes: `detours["node1", "node2"]` is where node1 connects to
        # reach node2. Set them before `start`.
        self.detours: dict[tuple[str, str], str] = {}
        # Maps a process name to the program to run instead of the default, for example to run
        # another Quorate version.
        self.programs: dict[str, tuple[str, ...]] = {}
        self._ended_on_purpose: set[str] = set()
        self._last_lines: dict[str, str] = {}

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_exc_info: object) -> None:
        await self.stop()
        self._free_ports()

    @property
    def urls(self) -> tuple[str, ...]:
        """The HTTP URLs of all nodes, running or not."""
        return tuple(place.url for place in self.places.values())

    @property
    def ports_passed_over(self) -> Iterator[PassedOver]:
        """The ports that were skipped because other programs used them."""
        settings = self.settings
        return passed_over(self.places, http_port=settings.http_port, raft_port=settings.raft_port)

    @property
    def worker_names(self) -> tuple[str, ...]:
        """The names of the workers that `start` starts."""
        return tuple(f"worker{number}" for number in range(1, self.settings.workers + 1))

    async def start(self) -> None:
        """Start all nodes as `start_nodes` does, and then all workers.

        Workers start last, because another program might be listening on a node's address, and they
        would connect to it.
        """
        await self.start_nodes()
        await self.start_workers()

    async def start_nodes(self, *, timeout_seconds: float = READY_TIMEOUT_SECONDS) -> None:
        """Start all nodes, and wait until they listen.

        If a node's data is damaged, the cluster starts without that node, provided that a majority
        of the nodes is undamaged.

        Raises:
            ProcessDied: a node with undamaged data ended, or too few such nodes are left.
            TimeoutError: the nodes did not all listen in time.
        """
        for name in self.places:
            await self.start_node(name)

        async def all_listen() -> bool:
            self._raise_if_dead(self.places)
            return all(self._is_listening(name) for name in self._expected(self.places))

        names = ", ".join(self.places)
        await wait_until(all_listen, what=f"{names} to listen", timeout_seconds=timeout_seconds)

    async def start_workers(self) -> None:
        """Start all workers that do not run."""
        for name in self.worker_names:
            if not self.is_running(name):
                await self.start_worker(name)

    def is_running(self, name: str) -> bool:
        """Whether the process with this name was started, and has not ended."""
        return name in self.children and self.children[name].is_running

    async def start_node(self, name: str) -> Child:
        """Start a node, or restart it with the data in its directory."""
        place = self.places[name]
        members = ",".join(
            f"{node}={self.detours.get((name, node), peer.raft)}"
            for node, peer in self.places.items()
        )
        http = f"{HOST}:{place.http_port}"
        options = ["--id", name, "--cluster", members, "--http", http]
        options += ["--data", str(self.settings.data / name)]
        options += ["--lease-seconds", str(self.settings.lease_seconds)]
        options += ["--election-seconds", str(self.settings.election_seconds)]
        if self.settings.memory_bytes_max:
            options += ["--memory-bytes-max", str(self.settings.memory_bytes_max)]
        if self.settings.reports:
            options += ["--reports", str(self.settings.reports)]
        return await self._start(name, "node", *options)

    async def start_worker(self, name: str) -> Child:
        """Start a worker with the URLs of all nodes, except the nodes that failed to start."""
        urls = (place.url for node, place in self.places.items() if node not in self.given_up)
        options = ["--url", ",".join(urls)]
        options += ["--slots", str(self.settings.slots)] if self.settings.slots else []
        if self.settings.keep_logs:
            options.append("--keep-logs")
        return await self._start(name, "worker", *self.settings.modules, "--name", name, *options)

    async def wait_ready(self) -> str:
        """Wait until all nodes agree on one leader and all workers are listed.

        Processes that were killed on purpose are ignored. To rule out other programs on the same
        ports, each node must have announced to this process that it listens, and the cluster must
        list each worker under the session id that the worker announced.

        Returns:
            The leader's name.

        Raises:
            ProcessDied: a process ended unexpectedly.
            TimeoutError: the cluster was not ready in time.
        """
        started = self._expected(self.children)

        async def common_leader() -> str | None:
            self._raise_if_dead(started)
            nodes = [name for name in self._expected(started) if name in self.places]
            workers = [name for name in started if name not in self.places]
            if not all(map(self._is_listening, nodes)):
                return None
            views = [await self.view(name) for name in nodes]
            leaders = {view["leader"] if view["quorum"] else None for view in views if view}
            if None in views or len(leaders) != 1:
                return None
            if workers and not await self._are_joined(nodes[0], workers):
                return None
            self._raise_if_dead(started)
            return leaders.pop()

        what = f"{', '.join(started)} to be ready"
        return await wait_until(common_leader, what=what, timeout_seconds=READY_TIMEOUT_SECONDS)

    async def view(self, name: str) -> types.Cluster | None:
        """A node's view of the cluster, or None if it does not answer."""
        async with self.client(name) as client:
            try:
                return await client.cluster()
            except QuorateError:
                return None

    def client(self, name: str, *, patience_seconds: float = 0) -> Client:
        """Make a client for one node; by default it does not retry."""
        return Client(self.places[name].url, patience_seconds=patience_seconds)

    async def kill(self, name: str) -> None:
        """Kill a process with SIGKILL and wait for it to end."""
        self._ended_on_purpose.add(name)
        await self.children[name].kill()

    def freeze(self, name: str) -> None:
        """Freeze a process with SIGSTOP until `thaw`; its connections stay open."""
        self.children[name].freeze()

    def thaw(self, name: str) -> None:
        self.children[name].thaw()

    async def stop(self) -> None:
        """Stop all processes: workers first, so that they can return tasks to the nodes."""
        self._ended_on_purpose.update(self.children)
        await self.stop_workers()
        await self._stop([name for name in self.children if name in self.places])

    async def stop_workers(self) -> None:
        """Stop all workers. Their running tasks may finish."""
        await self._stop([name for name in self.children if name not in self.places])

    async def _stop(self, names: list[str]) -> None:
        self._ended_on_purpose.update(names)
        await asyncio.gather(
            *(self.children[name].stop(timeout_seconds=STOP_TIMEOUT_SECONDS) for name in names)
        )

    async def kill_all(self) -> None:
        """Kill all processes with SIGKILL and wait for them to end."""
        await asyncio.gather(*(self.kill(name) for name in self.children))

    def _expected(self, names: Iterable[str]) -> list[str]:
        left = self._ended_on_purpose.union(self.given_up)
        return [name for name in names if name not in left]

    def _is_listening(self, name: str) -> bool:
        child = self.children[name]
        return child.is_running and child.announcements.get("listening") is not None

    def _raise_if_dead(self, names: Iterable[str]) -> None:
        """Raise `ProcessDied` if one has ended, or add a damaged node to `given_up` instead."""
        for name in self._expected(names):
            child = self.children[name]
            if child.is_running or not child.is_drained:  # Its last output may say why it ended.
                continue
            reason = child.announcements.get("damaged")
            if reason is None or not self._can_go_on_without(name):
                last_line = self._last_lines.get(name, "nothing").removeprefix("quorate: ")
                raise ProcessDied(f"{name} ended during startup; its last output: {last_line}")
            self.given_up[name] = reason

    def _can_go_on_without(self, name: str) -> bool:
        whole = len(self.places.keys() - self.given_up.keys() - {name})
        return whole > len(self.places) // 2

    async def _are_joined(self, node: str, names: Iterable[str]) -> bool:
        sessions = {self.children[name].announcements.get("session") for name in names}
        async with self.client(node) as client:
            try:
                workers = await client.workers()
            except QuorateError:
                return False
        return sessions <= {worker["id"] for worker in workers if worker["status"] == "active"}

    def _on_line(self, name: str, line: str) -> None:
        if line.strip():
            self._last_lines[name] = line.strip()
        self.listener.on_line(name, line)

    async def _start(self, name: str, *arguments: str) -> Child:
        running = self.children.get(name)
        assert running is None or not running.is_running, f"{name} is already running"
        self._ended_on_purpose.discard(name)
        self.given_up.pop(name, None)
        self._last_lines.pop(name, None)
        usual = self.settings.node_program if name in self.places else QUORATE
        child = await Child.start(
            name,
            arguments,
            log=_log_file(self.settings.data, name),
            on_line=self._on_line,
            on_exit=self.listener.on_exit,
            program=self.programs.get(name, usual),
            variables=self._variables if name in self.places else _ONE_WORKER,
        )
        self.children[name] = child
        return child


def _log_file(data: Path, name: str) -> Path:
    """Create the process's log file if necessary, and return its path."""
    file = data / "logs" / f"{name}.log"
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
    except OSError as error:
        raise ConfigurationError(f"{file} cannot be written: {describe_error(error)}") from None
    return file
