"""Writes the table of metrics from their help texts.

Metrics exist only during a scrape, so it starts a node on a free local port, with its data in
memory. The node has quotas and backups, without which some metrics are left out.
"""

import asyncio
from collections.abc import Iterator
from types import SimpleNamespace

from prometheus_client.core import Metric

from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.gateway.pages.metrics import read_families
from quorate.gateway.server.service import Service
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.testing.memory_host import MemoryHost
from scripts.manual import ROOT
from scripts.manual.reference.markup import escaped, names, table

SETTINGS = ReplicaSettings(
    node_id="node1",
    members={"node1": "127.0.0.1:0"},
    data=ROOT,  # Only its free space is read.
    http="127.0.0.1",
    memory_bytes_max=1 << 30,
    disk_bytes_max=1 << 30,
)


def metrics() -> Iterator[str]:
    """List the metrics by name."""
    # Unlike `asyncio.run`, this leaves the current event loop of a test run alone.
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        families = runner.run(_families())
    yield table(("metric", "type and labels", "description"), sorted(map(_row, families)))


async def _families() -> list[Metric]:
    replica = await Replica.start(SETTINGS, MemoryHost())
    try:
        async with asyncio.timeout(60):
            while not _has_quotas(replica):  # noqa: ASYNC110 - No event announces them.
                await asyncio.sleep(0.01)
        service = Service(
            replica=replica,
            defaults=SubmitDefaults(),
            lease_seconds=SETTINGS.lease_seconds,
            backups=SimpleNamespace(age_seconds=0, interval_seconds=0, is_failing=False),
        )
        return await read_families(service, has_state=True)
    finally:
        await replica.stop()


def _has_quotas(replica: Replica) -> bool:
    usage = replica.usage()
    return None not in (usage.state_bytes_max, usage.unfinished_bytes_max, usage.stored_bytes_max)


def _row(family: Metric) -> tuple[str, str, str]:
    name = f"{family.name}_total" if family.type == "counter" else family.name
    labels = names(vars(family)["_labelnames"])  # A family without samples has them nowhere else.
    return f"`{name}`", family.type + (labels and f" by {labels}"), escaped(family.documentation)
