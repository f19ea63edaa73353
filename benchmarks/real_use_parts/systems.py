"""A cluster with its workers and its client, all from one installation, and their costs."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Awaitable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import NamedTuple

from aiohttp import web
from comparison.processes import BENCHMARKS, HOST, WAIT_SECONDS, in_new_directory
from comparison.servers import start_quorate
from real_use_parts import load

from benchmarks.control import Process
from benchmarks.host import cpu_seconds_of, has_children
from quorate.gateway.access.roles import Role
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.node.local.cluster import wait_until

NODES = ("leader", "follower1", "follower2")
WORKERS = ("worker1", "worker2")


class Cost(NamedTuple):
    """Microseconds for each task: on the clock, and of each process's processor time."""

    wall_us: float
    cpu_us: Mapping[str, float]


class System(NamedTuple):
    """The client and the workers are connected to the leader."""

    client: Process
    follower_url: str
    pids: Mapping[str, int]

    async def cost(self, work: Awaitable[object], tasks: int) -> Cost:
        """Run *work*. Afterwards wait for snapshots, which would slow down the next turn."""
        before = {name: cpu_seconds_of(pid) for name, pid in self.pids.items()}
        start = time.monotonic()
        await work
        scale = 1e6 / tasks
        spent = {
            name: (cpu_seconds_of(self.pids[name]) - at) * scale for name, at in before.items()
        }
        cost = Cost((time.monotonic() - start) * scale, spent)
        await wait_until(self._is_quiet, what="snapshots", timeout_seconds=WAIT_SECONDS)
        return cost

    async def _is_quiet(self) -> bool:
        return not any(has_children(self.pids[name]) for name in NODES)


@asynccontextmanager
async def system(venv: Path, *, has_features: bool = False) -> AsyncIterator[System]:
    """With *has_features*, it uses a limited token, tracing, and `key` and `meta` for each task."""
    async with AsyncExitStack() as stack:
        processes = stack.enter_context(in_new_directory())
        python = Path.cwd() / venv / "bin/python"
        program = [python, "-m", "quorate"]
        variables = {"PYTHONPATH": str(BENCHMARKS)}
        if has_features:
            variables |= _limited_token(processes.directory) | await _tracing(stack)
        nodes = start_quorate(processes, program, variables, variables.get("QUORATE_TOKEN"))
        leader, follower, _ = (f"http://{HOST}:{node.port}" for node in nodes)
        pids = {name: node.pid for name, node in zip(NODES, nodes, strict=True)}
        for name in WORKERS:
            options = ["--url", leader, "--queues", load.QUEUE, "--slots", load.CALLERS]
            command = [*program, "worker", load.__name__, "--name", name, *options]
            pids[name] = processes.start(name, command, variables)
        settings = {"url": leader, "has_options": has_features}
        client = await Process.start(Path(load.__file__), settings, python, variables)
        stack.push_async_callback(client.kill)

        async def have_joined() -> bool:
            return bool(await client.ask("workers") == len(WORKERS))

        await wait_until(have_joined, what="the workers", timeout_seconds=WAIT_SECONDS)
        await client.ask("drain")
        yield System(client, follower, pids | {"client": client.pid})


def _limited_token(directory: Path) -> dict[str, str]:
    token, file = new_token(), directory / "tokens.toml"
    roles = [Role.SUBMIT, Role.WORK, Role.OPERATE]
    file.write_text(format_token(token_of("shop", digest_of(token), roles, [load.QUEUE])))
    return {"QUORATE_TOKENS_FILE": str(file), "QUORATE_TOKEN": token}


async def _tracing(stack: AsyncExitStack) -> dict[str, str]:
    """Start a collector that discards its spans."""

    async def discard(request: web.BaseRequest) -> web.Response:
        await request.content.read()
        return web.Response()

    runner = web.ServerRunner(web.Server(discard))
    await runner.setup()
    stack.push_async_callback(runner.cleanup)
    await web.TCPSite(runner, HOST, 0).start()
    return {
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{HOST}:{runner.addresses[0][1]}",
        "OTEL_TRACES_SAMPLER": "parentbased_traceidratio",
        "OTEL_TRACES_SAMPLER_ARG": "0.01",
    }
