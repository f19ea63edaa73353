"""A simulated client of the store. All of them compete for a few keys."""

from __future__ import annotations

from quorate.chaos.simulation.clients.clients import Client
from quorate.chaos.simulation.history import Outcome
from quorate.cluster.state_machine.store.commands import ClearBucket, DeleteKey, PutKey, Write
from quorate.cluster.state_machine.store.queries import ListKeys, ReadKeys
from quorate.cluster.state_machine.store.records import Receipt

BUCKETS = ("default", "locks")  # The first is also the name of a queue.
KEYS = ("a", "ab", "b")
PAUSE_SECONDS = 0.05


class StoreUser(Client):
    """Reads keys, writes them conditionally on the versions it has read, and repeats old writes."""

    async def run(self) -> None:
        self._versions: dict[str, dict[str, int]] = {bucket: {} for bucket in BUCKETS}
        sent: list[Write] = []
        while True:
            await self.rest(PAUSE_SECONDS)
            bucket = self.rng.choice(BUCKETS)
            draw = self.rng.random()
            if draw < 0.35:
                await self._read(bucket)
            elif draw < 0.45 and sent:
                await self._send(self.rng.choice(sent))
            else:
                sent.append(self._new_write(bucket, f"{self.name}-{len(sent)}"))
                await self._send(sent[-1])

    async def _read(self, bucket: str) -> None:
        versions, choice = self._versions[bucket], self.rng.choice
        changes = ReadKeys(bucket, tuple((key, versions.get(key)) for key in KEYS))
        page = ListKeys(
            bucket, limit=choice((1, 3)), cursor=choice((None, *KEYS)), prefix=choice(("", *KEYS))
        )
        attempt = await self.read(choice((changes, changes, page)))
        if attempt.outcome is Outcome.OK:
            versions.update((view.key, view.version) for view in attempt.value.views)

    async def _send(self, write: Write) -> None:
        reply = (await self.propose(write)).value
        if isinstance(write, PutKey) and isinstance(reply, Receipt) and write.bucket in BUCKETS:
            self._versions[write.bucket][write.key] = reply.version

    def _new_write(self, bucket: str, write_id: str) -> Write:
        draw, choice = self.rng.random(), self.rng.choice
        key, value = choice(KEYS), self.body(write_id)
        if_version = choice((None, 0, self._versions[bucket].get(key)))  # 0: must not exist.
        if draw < 0.03:
            return ClearBucket(bucket, write_id)
        if draw < 0.2:
            return DeleteKey(bucket, key, write_id, if_version)
        is_evictable = choice((False, True))
        if draw < 0.5:  # These pile up until the quota is reached.
            return PutKey(
                "results", write_id, value, "text/plain", write_id, is_evictable=is_evictable
            )
        return PutKey(
            bucket,
            key,
            value,
            "text/plain",
            write_id,
            ttl_ms=choice((None, None, 100, 1_000)),
            is_evictable=is_evictable,
            is_final=draw > 0.9,
            if_version=if_version,
        )
