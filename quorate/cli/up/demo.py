"""The demo of `quorate up --demo`: submit tasks to every node, kill the leader, restart it."""

from __future__ import annotations

import contextlib
import json
import textwrap
import time
from collections.abc import Mapping, Sequence

from quorate.base.system import shells
from quorate.cli.up.narration import Narrator
from quorate.client.client import Client
from quorate.client.errors import TaskUnknown
from quorate.node.local.cluster import LocalCluster, wait_until
from quorate.protocol import types

FINISH_SECONDS = 30.0  # How long one small task may take, including an election.
_READ_PATHS = ("health", "tasks", "tasks/{TASK_ID}", "workers")


class Demo:
    """Runs the demo on a cluster that is ready."""

    def __init__(
        self, cluster: LocalCluster, narrator: Narrator, expected_deaths: set[str]
    ) -> None:
        self._cluster = cluster
        self._narrator = narrator
        self._expected_deaths = expected_deaths
        self._results: dict[str, object] = {}  # Task id -> the result that the client received.

    async def tell(self) -> None:
        """Submit to every node, kill the leader, submit again, and restart the old leader."""
        for name in self._cluster.places:
            await self._submit_through(name)
        leader = await self._cluster.wait_ready()
        await self._kill(leader)
        survivor = next(name for name in self._cluster.places if name != leader)
        await self._submit_through(survivor)
        await self._bring_back(leader)
        await self._submit_through(leader)

    async def _submit_through(self, name: str) -> None:
        """Submit a task to one node and print its result."""
        place = self._cluster.places[name]
        text = f"Hello from {name}"
        body = json.dumps({"type": "process", "data": text})
        self._narrator.say("request", f"\n> POST {place.url}/tasks {body}", node=name, body=body)
        started = time.monotonic()
        async with self._cluster.client(name, patience_seconds=FINISH_SECONDS) as client:
            submitted = await client.submit("process", text)
            task = await self._finished(client, submitted.id)
        self._results[task["id"]] = task["result"]
        seconds = time.monotonic() - started
        self._narrator.say(
            "completed",
            f"< task {task['id']}: {task['status']} in {seconds:.2f} s,"
            f" result {json.dumps(task['result'])}",
            node=name,
            task_id=task["id"],
            status=task["status"],
            result=task["result"],
            seconds=round(seconds, 3),
        )

    @staticmethod
    async def _finished(client: Client, task_id: str) -> types.Task:
        async def completed() -> types.Task | None:
            task = await client.task(task_id, wait=1)
            return task if task["status"] == "completed" else None

        return await wait_until(
            completed, what=f"task {task_id} to complete", timeout_seconds=FINISH_SECONDS
        )

    async def _kill(self, leader: str) -> None:
        pid = self._cluster.children[leader].pid
        self._narrator.say(
            "killing", f"\nKilling the leader, {leader} (process {pid}), with SIGKILL.", node=leader
        )
        self._expected_deaths.add(leader)
        await self._cluster.kill(leader)

    async def _bring_back(self, name: str) -> None:
        self._narrator.say("restarting", f"\nStarting {name} again.", node=name)
        started = time.monotonic()
        await self._cluster.start_node(name)
        self._expected_deaths.discard(name)
        leader = await self._cluster.wait_ready()
        seconds = time.monotonic() - started
        async with self._cluster.client(name, patience_seconds=FINISH_SECONDS) as client:
            kept = await count_kept_results(client, self._results)
        self._narrator.say(
            "restarted",
            f"{name} was back after {seconds:.1f} s and follows {leader}. {name} returns the"
            f" same result as before for {kept} of the {len(self._results)} tasks so far.",
            node=name,
            leader=leader,
            seconds=round(seconds, 3),
            told=len(self._results),
            kept=kept,
        )


async def count_kept_results(client: Client, results: Mapping[str, object]) -> int:
    """Count the tasks whose stored result equals the one in *results* (task id -> result)."""
    count = 0
    for task_id, result in results.items():
        with contextlib.suppress(TaskUnknown):
            if (await client.task(task_id))["result"] == result:
                count += 1
    return count


def curl_commands(urls: Sequence[str], task: Mapping[str, object] | None) -> str:
    """Return commands that users can paste into a terminal.

    *task* is the body of a task that a worker can run. Without one, no command submits a task.
    """
    url = urls[0]
    submit = [*shells.posting(f"{url}/tasks", json.dumps(task)), ""] if task else []
    reads = [f"{shells.CURL} {url}/{path}" for path in _READ_PATHS]
    return f"""
See it in a browser: {url}/

Try these commands; every node accepts them:

{_indented([*submit, *reads])}

To use `quorate` in another terminal, tell it the addresses of all nodes:

{_indented(shells.setting("QUORATE_URL", ",".join(urls)))}
"""


def _indented(lines: Sequence[str]) -> str:
    return textwrap.indent("\n".join(lines), "  ")
