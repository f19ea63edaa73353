"""The store on real processes, while the leader is killed, and after a restore."""

import asyncio

import pytest

from quorate import Client, WriteConflict

WRITERS, EACH = 4, 25


@pytest.mark.long
async def test_conditional_puts_count_exactly_through_a_killed_leader_and_a_restore(
    start_cluster, command_line, tmp_path, free_port
):
    cluster = await start_cluster(nodes=3, workers=0)
    async with Client(cluster.urls) as client:
        leader = (await client.cluster())["leader"]

    async with Client([cluster.places[leader].url, *cluster.urls]) as client:
        bucket, seen = client.bucket("b"), []
        await bucket.put("large", "x" * 100_000)
        first = await bucket.put("n", 0)
        await client.backup(tmp_path / "backup")

        async def add(count):
            known = first
            while count:
                try:
                    known = await bucket.put("n", known.value + 1, if_version=known.version)
                    count -= 1
                except WriteConflict as conflict:
                    known = conflict

        async def watch():
            async for entry in bucket.watch("n"):
                seen.append(entry.value)
                if len(seen) == 2:
                    await cluster.kill(leader)
                if entry.value >= WRITERS * EACH:
                    return

        await asyncio.gather(watch(), *(add(EACH) for _ in range(WRITERS)))
        last = await bucket.get("n")
        assert (last.value, seen) == (WRITERS * EACH, sorted(set(seen)))
        assert (await client.cluster())["leader"] != leader
    await cluster.stop()

    http, data = f"127.0.0.1:{free_port}", ("--data", str(tmp_path / "new"))
    await asyncio.to_thread(
        command_line.run, "restore", "--no-maintenance", str(tmp_path / "backup"), *data
    )
    options = ("--id", "new", "--cluster", f"new=127.0.0.1:{free_port + 1}", "--http", http)
    with command_line.running("node", *options, *data):
        async with Client(http) as client:
            bucket = client.bucket("b")
            assert (await bucket.get("large")).value == "x" * 100_000
            assert (await bucket.put("n", 1, if_version=first.version)).version > last.version
