"""Tasks with large data and results, which wait or stay finished while a cluster is upgraded."""

from __future__ import annotations

from hashlib import shake_128

from quorate.node.local.cluster import LocalCluster

SIZES = (400, 600, 40_000, 300_000)  # The first is small enough to stay in a task's record.
PATIENCE_SECONDS = 30.0


class LargeTasks:
    """Submits and completes such tasks, and notes each one that a node returns differently."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.differences: list[str] = []
        self.results: dict[str, str | None] = {}  # None while the task waits.
        self._payloads: dict[str, str] = {}
        self._cluster = cluster

    async def add(self, moment: str) -> None:
        """Add a waiting and a finished task of each size, and then read all through each node."""
        async with self._client() as client:
            for queue in ("large-waiting", "large-finished"):
                for size in SIZES:
                    payload = _text(f"{moment} {queue} {size}", size)
                    task = await client.submit("large", payload, queue=queue)
                    self._payloads[task.id], self.results[task.id] = payload, None
        await self._complete("large-finished", len(SIZES))
        await self._compare(moment)

    async def finish(self) -> None:
        """Submit each waiting task again with its id, which must change nothing, and run it."""
        waiting = [task_id for task_id, result in self.results.items() if result is None]
        async with self._client() as client:
            for each in waiting:
                await client.submit("large", self._payloads[each], queue="large-waiting", id=each)
        await self._complete("large-waiting", len(waiting))
        await self._compare("at the end")

    async def _complete(self, queue: str, count: int) -> None:
        async with self._client() as client:
            worker = (await client.register(name=queue, queues=[queue], slots=1))["worker_id"]
            for _ in range(count):
                [task] = await client.lease(worker, wait=PATIENCE_SECONDS)
                if task["data"] != self._payloads[task["id"]]:
                    self.differences.append(f"the lease of {task['id']}")
                self.results[task["id"]] = result = _text(task["id"], len(task["data"]))
                await client.complete(task["id"], task["lease_token"], result)
            await client.leave(worker)

    async def _compare(self, moment: str) -> None:
        for node in self._cluster.places:
            async with self._client(node) as client:
                for task_id, payload in self._payloads.items():
                    task = await client.task(task_id)
                    if (task["data"], task.get("result")) != (payload, self.results[task_id]):
                        self.differences.append(f"{task_id} on {node}, {moment}")

    def _client(self, node: str = "node1"):
        return self._cluster.client(node, patience_seconds=PATIENCE_SECONDS)


def _text(seed: str, size: int) -> str:
    return shake_128(seed.encode()).hexdigest(size // 2)
