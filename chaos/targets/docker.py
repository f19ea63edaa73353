"""The Docker target: the cluster of docker-compose.yml, as a separate compose project.

Containers are found by their labels. To cut a link, a firewall rule silently drops packets in the
network namespace of the receiving node. The kernel's count of dropped packets shows that the cut
took effect.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import random
import urllib.request
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, NamedTuple

from quorate.chaos.lab.setting import Setting
from quorate.chaos.lab.undo_journal import Journal, state_directory
from quorate.chaos.targets import compose, leftovers
from quorate.chaos.targets.addresses import free_address, free_subnet
from quorate.chaos.targets.compose import Compose, Plan
from quorate.chaos.targets.docker_network import NetworkLinks, endpoints
from quorate.chaos.targets.engine import Engine, State
from quorate.chaos.targets.leftovers import KILLED, LINKS, PAUSED, UNPLUGGED, WORKER
from quorate.chaos.targets.target import BaseTarget, Kind, NetworkLink, Unsupported
from quorate.client.client import Client
from quorate.node.config import free_ports
from quorate.node.local.cluster import wait_until
from quorate.node.local.ports import HOST

READY_SECONDS = 180.0
LOG_LINES_MAX = 20_000  # How many lines to read from the log of one container.
GRACE_SECONDS = 30  # The same as `stop_grace_period` in docker-compose.yml.
RESPONSE_SECONDS = 2.0


class Attachment(NamedTuple):
    """A container's address and aliases on the Raft network, saved when it is disconnected."""

    address: str
    aliases: tuple[str, ...]


class DockerTarget(BaseTarget):
    """A cluster of up to five nodes and its workers, each in a container."""

    name = "docker"

    def __init__(self, setting: Setting, *, http_port: int) -> None:
        """Create a target without starting it. Nodes use the first free ports from *http_port* up.

        Raises:
            Unsupported: the compose file has fewer nodes than *setting*.
        """
        if setting.nodes > compose.NODES_MAX:
            raise Unsupported(
                f"docker-compose.yml has {compose.NODES_MAX} nodes, but the experiment needs"
                f" {setting.nodes}: use --target local"
            )
        self.project = f"quorate-chaos-{random.SystemRandom().getrandbits(32):08x}"
        self._network = f"{self.project}_raft"
        self._http_port = http_port
        self._setting = setting
        self._urls = dict.fromkeys((f"node{number}" for number in range(1, setting.nodes + 1)), "")
        self._containers: dict[str, str] = {}  # Container ids by node or worker.
        # The former address and aliases of each disconnected node.
        self._attachments: dict[str, Attachment] = {}
        self._journal: Journal | None = None  # Created by `start`, just before the first container.

    @property
    def nodes(self) -> tuple[str, ...]:
        return tuple(self._urls)

    @property
    def workers(self) -> tuple[str, ...]:
        return tuple(name for name in self._containers if name not in self._urls)

    @property
    def urls(self) -> Mapping[str, str]:
        return self._urls

    def logs(self) -> Mapping[str, str]:
        return {
            name: self._engine.logs(container, tail=LOG_LINES_MAX)
            for name, container in self._containers.items()
        }

    def session_of(self, worker: str) -> str | None:
        """Return the worker's session id, found by the container id in the worker's name."""
        for url in self._urls.values():
            try:
                with urllib.request.urlopen(  # noqa: S310 - a URL of ours.
                    f"{url}/workers?consistency=stale", timeout=RESPONSE_SECONDS
                ) as response:
                    listed = json.load(response)["workers"]
            except OSError:
                continue
            return _find_session(listed, self._containers[worker])
        return None

    async def start(self) -> None:
        setting = self._setting
        self._engine = await asyncio.to_thread(Engine.connect)
        self._links = NetworkLinks(self._engine, self._network, self._containers, self.nodes)
        image = await asyncio.to_thread(self._engine.image_of, compose.find_clone())
        ports = list(itertools.islice(free_ports(HOST, self._http_port), setting.nodes))
        self._urls = {
            node: f"http://{HOST}:{port}" for node, port in zip(self._urls, ports, strict=True)
        }
        subnet = free_subnet(await asyncio.to_thread(self._engine.subnets))
        self._plan = Plan(self.project, image, ports, subnet, setting)
        self._journal = Journal.begin(self.name, at_exit=leftovers.remove, project=self.project)
        self._compose = Compose(self._plan, state_directory() / f"{self.project}.json")
        await self._compose.up(*self.nodes)
        await self._find_containers()
        await self._wait_healthy()
        if setting.workers:
            await self._compose.up(worker=setting.workers)
            await self._find_containers()
            await self._wait_joined(setting.workers)

    async def stop(self) -> None:
        if self._journal is None:
            return
        await asyncio.to_thread(self._engine.remove_project, self.project)
        self._compose.forget()
        self._journal.end()

    # Containers and disks.

    async def kill(self, name: str) -> None:
        async with self._links.leaving(name):
            await self._kill(name)

    async def end(self, name: str) -> None:
        self._note(KILLED, name)
        async with self._links.leaving(name):
            await asyncio.to_thread(
                self._engine.end, self._containers[name], timeout_seconds=GRACE_SECONDS
            )

    async def revive(self, name: str) -> None:
        await self._call_engine(self._engine.start, name)
        self._forget(KILLED, name)
        await self._links.reapply(name)

    async def restart(self, name: str) -> None:
        async with self._links.leaving(name):
            await asyncio.to_thread(
                self._engine.restart, self._containers[name], timeout_seconds=GRACE_SECONDS
            )
        await self._links.reapply(name)

    async def kill_all(self) -> None:
        async with self._links.leaving(*self._containers):
            await asyncio.gather(*map(self._kill, self._containers))

    async def revive_all(self) -> None:
        for names in (self.nodes, self.workers):
            await asyncio.gather(*(self.revive(name) for name in names if self.has_ended(name)))

    async def freeze(self, name: str) -> None:
        self._note(PAUSED, name)
        await self._call_engine(self._engine.pause, name)

    async def thaw(self, name: str) -> None:
        await self._call_engine(self._engine.unpause, name)
        self._forget(PAUSED, name)

    async def add_workers(self, count: int) -> list[str]:
        return sorted(await self.scale(len(self.workers) + count))

    async def scale(self, workers: int) -> set[str]:
        """Set the number of workers, as `--scale worker=` does; return the names of new ones."""
        dead = [worker for worker in self.workers if self.has_ended(worker)]
        if dead:
            raise Unsupported(
                f"cannot change the number of workers, because compose would also start "
                f"{', '.join(dead)}: revive them first"
            )
        before = set(self._containers)
        await self._compose.up(worker=workers)
        await self._find_containers()
        return set(self._containers) - before

    async def flip_bit(self, node: str, kind: Kind) -> str:
        return await self._run_on_disk(node, "disk_corruption", "flip", "/data", kind)

    async def put_disk_aside(self, node: str) -> None:
        await self._run_on_disk(node, "disk_corruption", "aside", "/data")

    async def swap_disks(self, node: str) -> None:
        await self._run_on_disk(node, "disk_corruption", "swap", "/data")

    async def restore(self, node: str, how: str) -> None:
        await self._run_on_disk(node, "rescue", "/data", how, *self._setting.program_of(node))

    # Network links.

    async def mend(self) -> None:
        for node in await self._links.mend():
            self._forget(LINKS, node)

    async def held_back(self) -> int:
        return await self._links.held_back()

    async def disconnect(self, node: str) -> None:
        state = await asyncio.to_thread(self._state, node)
        attachment = Attachment(state.addresses[self._network], tuple(state.aliases[self._network]))
        self._note(UNPLUGGED, node, **attachment._asdict())
        self._attachments[node] = attachment
        async with self._links.leaving(node):
            await self._call_engine(self._engine.unplug, node, self._network)

    async def reconnect(self, node: str, *, changed_address: bool = False) -> None:
        if not self.is_disconnected(node):
            return
        attachment = self._attachments[node]
        address = attachment.address
        if changed_address:
            taken = {address, *(other.address for other in self._attachments.values())}
            taken |= await asyncio.to_thread(self._engine.addresses, self._network)
            address = free_address(self._plan.raft_subnet, taken)
        await asyncio.to_thread(
            self._engine.plug,
            self._containers[node],
            self._network,
            address=address,
            aliases=attachment.aliases,
        )
        del self._attachments[node]
        self._forget(UNPLUGGED, node)
        await self._links.reapply(node)

    # Observable effects.

    def has_ended(self, name: str) -> bool:
        state = self._state(name)
        return state.is_restarting or not state.is_running

    def is_stopped(self, name: str) -> bool:
        return self._state(name).is_paused

    def is_disconnected(self, node: str) -> bool:
        return self._network not in self._state(node).addresses

    def start_of(self, name: str) -> str:
        return self._state(name).started

    def container_of(self, name: str) -> str:
        """The container id of a node or worker."""
        return self._containers[name]

    @property
    def image(self) -> str:
        """The image of the nodes and workers; known only after the start."""
        return self._plan.image

    def address_of(self, node: str) -> str:
        """The node's address on the Raft network; empty while it is disconnected."""
        return self._state(node).addresses.get(self._network, "")

    async def last_words(self, name: str) -> str:
        """The last log lines of a node or worker."""
        return await asyncio.to_thread(self._engine.logs, self._containers[name])

    # Finding containers and waiting for them.

    async def _find_containers(self) -> None:
        found = await asyncio.to_thread(self._engine.containers, self.project)
        for (service, number), container in sorted(found.items()):
            if service in self._urls:
                self._containers[service] = container
            elif service == WORKER:
                self._containers[f"{WORKER}{number}"] = container

    async def _wait_healthy(self) -> None:
        async def all_healthy() -> bool:
            states = [await asyncio.to_thread(self._state, node) for node in self.nodes]
            return all(state.health == "healthy" for state in states)

        await self._wait(all_healthy, f"{', '.join(self.nodes)} to be healthy")

    async def _wait_joined(self, workers: int) -> None:
        async with Client(tuple(self._urls.values()), patience_seconds=READY_SECONDS) as client:

            async def all_joined() -> bool:
                listed = await client.workers()
                return sum(worker["status"] == "active" for worker in listed) >= workers

            await self._wait(all_joined, f"{workers} workers to join")

    async def _wait(self, condition: Callable[[], Awaitable[bool]], what: str) -> None:
        try:
            await wait_until(condition, what=what, timeout_seconds=READY_SECONDS)
        except TimeoutError as error:
            logs = [f"{name}: {await self.last_words(name)}" for name in self._containers]
            raise TimeoutError("\n".join([str(error), *logs])) from None

    def _state(self, name: str) -> State:
        return self._engine.state(self._containers[name])

    async def _set(self, links: Iterable[NetworkLink], **changes: object) -> None:
        changed = tuple(links)
        for node in endpoints(changed):
            self._note(LINKS, node)
        await self._links.change(changed, **changes)

    def _note(self, what: str, name: str, **undo: object) -> None:
        """Record a fault in the journal, so that `leftovers.py` can undo it after a crash."""
        assert self._journal is not None, "a fault was injected before the target was started"
        self._journal.note(f"{what} {self._containers[name]}", **undo)

    def _forget(self, what: str, name: str) -> None:
        assert self._journal is not None, "a fault was undone before the target was started"
        self._journal.forget(f"{what} {self._containers[name]}")

    async def _kill(self, name: str) -> None:
        self._note(KILLED, name)
        await self._call_engine(self._engine.kill, name)
        self._forget(PAUSED, name)

    async def _call_engine(self, action: Callable[..., Any], name: str, *arguments: Any) -> None:
        await asyncio.to_thread(action, self._containers[name], *arguments)

    async def _run_on_disk(self, node: str, module: str, *arguments: str) -> str:
        """Run a *module* of the lab in a container that shares the disk of a stopped node."""
        if not self.has_ended(node):
            raise Unsupported(f"{node} is running and uses its disk: kill it first")
        container = self._containers[node]
        status, output = await asyncio.to_thread(
            self._engine.run_beside,
            self._plan.image,
            ["python", "-m", f"quorate.chaos.lab.{module}", *arguments],
            container=container,
            volumes_from=[container],
            network_mode="none",
        )
        if status:
            raise Unsupported(f"{node}: {output.strip()}")
        return output.strip()


def _find_session(workers: Iterable[Mapping[str, Any]], container: str) -> str | None:
    """Return the id of the active worker that runs in *container*."""
    for worker in workers:
        # A worker's name begins with its host name, which Docker sets to the id's first 12 digits.
        if worker["status"] == "active" and worker["name"].startswith(container[:12]):
            session: str = worker["id"]
            return session
    return None
