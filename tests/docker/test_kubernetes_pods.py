"""The cluster of deploy/kubernetes loses no task when pods are killed or updated."""

from __future__ import annotations

import contextlib
import functools
import shutil
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio
import trustme

from quorate.chaos.targets.engine import Engine
from quorate.client.client import Client
from tests.deploy.tokens import new_tokens
from tests.docker.pods import SECRETS, Pods, Secrets
from tests.waiting import wait_until

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[2]
CLIENT = (Path(__file__).parent / "submitting_client.py").read_text()
READY_SECONDS = 180.0
# The longest that a call may take while nodes start and stop. This is half of the time for which a
# client keeps retrying.
SLOWEST_SECONDS = 15.0


@contextlib.contextmanager
def running(manifests: Path, secrets: Secrets) -> Iterator[Pods]:
    """Three nodes and two workers."""
    engine = Engine.connect()
    pods = Pods(engine, engine.image_of(ROOT), manifests, secrets)
    try:
        for node in pods.nodes:
            pods.start_node(node)
        for worker in ("worker-a", "worker-b"):
            pods.start_worker(worker)
        yield pods
    finally:
        pods.close()


@pytest.fixture(scope="module")
def secrets(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secrets]:
    """The Secrets of the installation. The clients of the tests use the administrator's token."""
    tokens = new_tokens(tmp_path_factory.mktemp("secrets") / "tokens")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORATE_TOKEN", tokens["admin"])
        yield SECRETS | {"quorate-tokens": tokens}


@pytest.fixture(scope="module")
def pods(secrets: Secrets) -> Iterator[Pods]:
    """The pods of the manifests in the repository."""
    with running(ROOT / "deploy" / "kubernetes", secrets) as pods:
        yield pods


@pytest.fixture
def secured_pods(tmp_path: Path, secrets: Secrets) -> Iterator[Pods]:
    """The pods of the chart with tokens and HTTPS."""
    if shutil.which("helm") is None:
        pytest.skip("helm is not installed: scripts/install-helm DIRECTORY, which is in PATH")
    options = ("--set", "httpsSecret=https")
    subprocess.run([ROOT / "scripts" / "kubernetes-manifests", tmp_path, *options], check=True)
    with running(tmp_path, {**secrets, "https": certificate()}) as pods:
        yield pods


@pytest_asyncio.fixture
async def http() -> AsyncIterator[aiohttp.ClientSession]:
    async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(5)) as session:
        yield session


async def ready(pods: Pods, http: aiohttp.ClientSession, *nodes: str) -> None:
    """Wait until these nodes pass their readiness probes."""

    async def passes(node: str) -> bool:
        with contextlib.suppress(aiohttp.ClientError, TimeoutError):
            async with http.get(pods.url(node, "readinessProbe"), ssl=False) as answer:
                return answer.status == 200
        return False

    for node in nodes:
        await wait_until(
            functools.partial(passes, node), what=f"{node} is ready", timeout_seconds=READY_SECONDS
        )


@contextlib.asynccontextmanager
async def load(pods: Pods) -> AsyncIterator[None]:
    """Submit tasks from a pod during the block. Then check that all acknowledged ones complete."""
    pods.start_worker("client", ["python", "-c", CLIENT])
    try:
        yield
    finally:
        ended = pods.stop("client")
    answers = [line.split() for line in ended.output.splitlines()]
    assert ended.status == 0, "a call failed"
    assert answers
    async with Client(urls(pods)) as client:

        async def all_ended() -> bool:
            depth = (await client.queue("default"))["depth"]
            return not any(depth[status] for status in ("pending", "processing", "retrying"))

        await wait_until(all_ended, what="the end of all tasks", timeout_seconds=READY_SECONDS)
        completed = {task["id"] async for task in client.tasks(status="completed")}
    assert {task_id for task_id, _seconds in answers} <= completed
    slowest = max(float(seconds) for _id, seconds in answers)
    assert slowest < SLOWEST_SECONDS, f"the slowest of {len(answers)} answers"


def urls(pods: Pods) -> list[str]:
    """The addresses of the nodes that run."""
    return [f"http://{pods.addresses[node]}:5000" for node in pods.nodes if node in pods.addresses]


async def leader(pods: Pods) -> str:
    """The node that leads."""
    async with Client(urls(pods)) as client:
        return str((await client.cluster())["leader"])


async def test_a_killed_pod_returns_with_its_disk_at_another_address(
    pods: Pods, http: aiohttp.ClientSession
) -> None:
    await ready(pods, http, *pods.nodes)
    old = await leader(pods)
    address = pods.addresses[old]

    async with load(pods):
        pods.kill(old)
        await ready(pods, http, *(node for node in pods.nodes if node != old))
        pods.start_node(old)
        await ready(pods, http, *pods.nodes)

    assert pods.addresses[old] != address


async def test_a_rolling_update_stops_each_node_cleanly(
    pods: Pods, http: aiohttp.ClientSession
) -> None:
    """A StatefulSet replaces its pods from the last to the first, and waits for each."""
    await ready(pods, http, *pods.nodes)

    async with load(pods):
        for node in reversed(pods.nodes):
            ended = pods.stop(node)
            assert ended.status == 0, "the grace period was too short"
            pods.start_node(node)
            await ready(pods, http, node)


async def test_with_tokens_and_https_nodes_workers_and_clients_find_each_other(
    secured_pods: Pods, http: aiohttp.ClientSession
) -> None:
    pods = secured_pods
    await ready(pods, http, *pods.nodes)

    pods.start_worker("client", ["quorate", "submit", "echo", '"a secret"', "--wait"])

    ended = pods.ended("client")
    assert ended.status == 0, ended.output
    assert "a secret" in ended.output
    async with http.get(f"https://{pods.addresses[pods.nodes[0]]}:5000/tasks", ssl=False) as answer:
        assert answer.status == 401


def certificate() -> dict[str, str]:
    """A Secret as cert-manager creates it."""
    authority = trustme.CA()
    made = authority.issue_cert(*(f"quorate-{number}.quorate-nodes" for number in range(3)))
    return {
        "tls.crt": b"".join(each.bytes() for each in made.cert_chain_pems).decode(),
        "tls.key": made.private_key_pem.bytes().decode(),
        "ca.crt": authority.cert_pem.bytes().decode(),
    }
