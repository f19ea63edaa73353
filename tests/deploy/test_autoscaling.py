"""The chart's workers go down to zero, and up again.

helm, the API server, its controllers with the autoscaler, the node and the workers are real. KEDA,
the scheduler and the kubelet are stand-ins.
"""

import asyncio

import pytest

from quorate.client.client import Client
from tests.deploy import keda
from tests.deploy.kubernetes import WAIT_SECONDS, ControlPlane
from tests.deploy.test_rollout import CHART, ROOT, WAIT, namespace
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

VALUES = '--set-json=autoscaling={"enabled": true, "min": 0, "max": 4, "idleSeconds": 1}'


async def test_the_workers_follow_the_work_that_can_start(tmp_path):
    async with ControlPlane(tmp_path).running() as api, namespace(api) as (kubelet, helm):
        definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
        for kind in ("ScaledObject", "TriggerAuthentication"):
            await api.call("POST", definitions, keda.definition(kind))
        await helm("install", ROOT / CHART, VALUES, "--set=nodes.replicas=1", *WAIT)
        url = kubelet.url("quorate-0")
        admin, autoscaler = await kubelet.token("admin"), await kubelet.token("autoscaler")
        async with Client(url, token=admin) as client, asyncio.TaskGroup() as group:
            scaling = group.create_task(keda.run(api, url, autoscaler))
            await vary_the_work(client, kubelet)
            scaling.cancel()


async def vary_the_work(client, kubelet):
    async def workers_become(count):
        await wait_until(
            lambda: sum("worker" in name for name in kubelet.pods) == count,
            f"{count} workers",
            timeout_seconds=WAIT_SECONDS,
        )

    await client.set_limit("slow", rate="1/hour")
    limited = [await client.submit("echo", n, limits={"slow": 1}) for n in range(100)]
    await limited[0].result(timeout=60)
    await workers_become(0)
    assert (await client.queue("default"))["depth"]["pending"] == 99

    # The fourth worker comes for 13 wanted slots, which is within the autoscaler's tolerance of 12.
    await client.set_limit("fast", rate="10/second")
    long = [await client.submit("sleep", 600, limits={"fast": 1}) for _ in range(20)]
    await workers_become(4)

    for handle in reversed(long):
        await handle.cancel()
    await workers_become(0)

    later = await client.submit("echo", "awake", delay=2)
    assert await later.result(timeout=120) == "awake"
