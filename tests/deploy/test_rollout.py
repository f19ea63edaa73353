"""`helm upgrade` keeps the quorum, with Kubernetes' real API server and controllers."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path
from secrets import token_hex

import pytest
import pytest_asyncio

from quorate.client.client import Client
from tests.deploy.kubernetes import BROKEN_IMAGE, WAIT_SECONDS, ControlPlane, Kubelet
from tests.deploy.tokens import new_tokens
from tests.upgrade.released import LAST, NotInHistory, unpack
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.asyncio(loop_scope="module")]

ROOT = Path(__file__).resolve().parents[2]
CHART = "deploy/helm/quorate"
NODES = ["quorate-0", "quorate-1", "quorate-2"]
WAIT = ("--wait", f"--timeout={WAIT_SECONDS}s")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api(tmp_path_factory):
    async with ControlPlane(tmp_path_factory.mktemp("kubernetes")).running() as api:
        yield api


@pytest.fixture
def released_chart(tmp_path):
    try:
        return unpack(LAST, tmp_path, (CHART,)) / CHART
    except NotInHistory as error:
        pytest.skip(str(error))


@contextlib.asynccontextmanager
async def namespace(api):
    """Prepare a namespace as kubernetes.md says. Yield its kubelet, and helm for it."""
    name = f"test-{token_hex(4)}"
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    await api.call("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
    tokens = new_tokens(api.folder / f"{name}-tokens")
    for secret, files in {"quorate": {"cluster": token_hex(32)}, "quorate-tokens": tokens}.items():
        body = {"metadata": {"name": secret}, "stringData": files}
        await api.call("POST", f"/api/v1/namespaces/{name}/secrets", body)
    kubelet = Kubelet(api, name)

    async def helm(action, source, *options, image=None):
        values = [f"--set=image={image},workers.replicas=0"] if image else []
        await api.helm(action, "quorate", source, f"--namespace={name}", *values, *options)

    async with asyncio.TaskGroup() as group:
        running = group.create_task(kubelet.run())
        yield kubelet, helm
        running.cancel()


def images(kubelet):
    """The image of each node that is ready."""
    return {
        name: pod["spec"]["containers"][0]["image"]
        for name, pod in kubelet.pods.items()
        if name in NODES and pod["status"].get("message") == "Running running True"
    }


def waits_for(kubelet, node):
    """Whether the rollout has given *node* a new image, and now waits for it."""
    pod = kubelet.pods.get(node)
    if pod is None or pod["spec"]["containers"][0]["image"] == "quorate:1":
        return False
    logs = [kubelet.log(name) for name in kubelet.pods if "rollout" in name]
    line = f"waiting for {node} to be ready\n"
    return any(log.exists() and log.read_text().endswith(line) for log in logs)


@pytest.mark.parametrize("server_side", ["true", "false"])
async def test_an_upgrade_from_the_last_release_waits_for_a_node_that_is_down(
    api, released_chart, server_side
):
    async with namespace(api) as (kubelet, helm):
        await helm("install", released_chart, f"--server-side={server_side}", image="quorate:1")
        await wait_until(
            lambda: list(images(kubelet)) == NODES, "three nodes", timeout_seconds=WAIT_SECONDS
        )
        kubelet.down.add("quorate-0")
        await wait_until(
            lambda: list(images(kubelet)) == NODES[1:], "two nodes", timeout_seconds=WAIT_SECONDS
        )

        await helm("upgrade", ROOT / CHART, "--reset-then-reuse-values", image="quorate:2")
        await wait_until(
            lambda: kubelet.stopped or waits_for(kubelet, "quorate-0"),
            "the rollout",
            timeout_seconds=WAIT_SECONDS,
        )

        assert kubelet.stopped == []
        urls = [kubelet.url(name) for name in NODES]
        async with Client(urls, token=await kubelet.token("app")) as client:
            handle = await client.submit("noop", None)
            kubelet.down.clear()
            await wait_until(
                lambda: images(kubelet) == dict.fromkeys(NODES, "quorate:2"),
                "the upgrade",
                timeout_seconds=WAIT_SECONDS,
            )
            assert (await client.task(handle.id))["status"] == "pending"
        assert kubelet.stopped == [("quorate-2", NODES[:2]), ("quorate-1", NODES[::2])]

        await helm("rollback", "1")
        await wait_until(
            lambda: images(kubelet).get("quorate-2") == "quorate:1",
            "the rollback",
            timeout_seconds=WAIT_SECONDS,
        )


async def test_a_new_cluster_starts_and_survives_a_broken_upgrade(api):
    async with namespace(api) as (kubelet, helm):
        await helm("install", ROOT / CHART, *WAIT, image="quorate:1")
        assert list(images(kubelet)) == NODES

        await helm("upgrade", ROOT / CHART, image=BROKEN_IMAGE)
        await wait_until(
            lambda: waits_for(kubelet, "quorate-2"), "the rollout", timeout_seconds=WAIT_SECONDS
        )
        await helm("rollback", "1", *WAIT)

        await wait_until(
            lambda: images(kubelet) == dict.fromkeys(NODES, "quorate:1"),
            "the repair",
            timeout_seconds=WAIT_SECONDS,
        )
        assert kubelet.stopped == [("quorate-2", NODES[:2])]
