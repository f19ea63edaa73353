"""The chart and the runbooks for Kubernetes lose nothing on a real kubelet.

The pods run the Dockerfile's image as its user, in a namespace with the restricted pod security
standard. `tests/deploy/host.py` describes the Kubernetes cluster.
"""

import asyncio
import re
import subprocess

import pytest
from pyrage import x25519

from benchmarks.s3_server import PORTS, S3Server, program, variables_for
from quorate import Client
from quorate.chaos.targets.engine import Engine
from tests.crash.conftest import skip_out_loud
from tests.deploy.host import ADDRESS, PAUSE_IMAGE, Host, why_not
from tests.docker.conftest import IS_WANTED
from tests.manual.pages import ROOT
from tests.ports import next_base
from tests.runbooks import pages
from tests.runbooks.installation import SECONDS, Installation, Node
from tests.runbooks.site import DISK_KIBIBYTES
from tests.runbooks.test_bugs import seen
from tests.upgrade.released import LAST, unpack
from tests.waiting import wait_until

pytestmark = [
    pytest.mark.systems,
    pytest.mark.timeout(1800),  # The first test also builds the image.
    pytest.mark.skipif(not IS_WANTED, reason="QUORATE_TEST_DOCKER=1 runs this, on Docker's engine"),
]

ROLLOUT_SECONDS = 600
CLIENTS = 8
NODES = ("quorate-0", "quorate-1", "quorate-2")
HALTING_IMAGE = "registry.example.com/quorate:halting"
RELEASED_IMAGE = "registry.example.com/my-tasks:released"
# What each image adds to that of the Dockerfile.
IMAGES = {
    "registry.example.com/quorate:1": "LABEL version=1",
    "registry.example.com/quorate:2": "LABEL version=2",
    HALTING_IMAGE: 'ENTRYPOINT ["python", "-m", "quorate.chaos.lab.bug_injection", "timer-raises"]',
    # The image's script `quorate` imports a module that the release need not have.
    RELEASED_IMAGE: "COPY . /released\nENV PYTHONPATH=/released\n"
    'ENTRYPOINT ["python", "-m", "quorate"]',
    PAUSE_IMAGE: 'ENTRYPOINT ["python", "-c", "import signal; signal.pause()"]',
}
# All pods must fit on one small host. Each node has a disk of its own.
ONE_HOST = (
    "nodes.shareHosts=true,nodes.diskBytesMax=80%,workers.resources.requests.cpu=50m,"
    "nodes.resources.requests.cpu=200m,nodes.resources.requests.memory=256Mi"
)


class Namespace(Installation):
    """The namespace `quorate`."""

    def __init__(self, host):
        super().__init__(host.folder)
        self.host, self.running = host, []
        (self.folder / "deploy").symlink_to(ROOT / "deploy")

    async def install(self, values):
        _build, namespace, chart, look = pages.blocks("kubernetes.md#install")
        await self.run(namespace)
        await self.run(f"{chart.strip()} --set {ONE_HOST},{values}")
        await self.run(look.partition("kubectl -n quorate port-forward")[0])

    async def get(self, path):
        return await self.host.api.call("GET", f"/api/v1/namespaces/quorate/{path}")

    async def pods(self):
        return [await self.get(f"pods/{name}") for name in NODES]

    async def settled(self):
        self.running = [
            Node(f"{pod['status']['podIP']}:5000", self.token) for pod in await self.pods()
        ]
        return await super().settled()

    async def wait_for(self, state, *names):
        """Wait until these pods are in a phase, or are `Ready`."""

        async def is_reached(name):
            pod = await self.get(f"pods/{name}")
            if pod is None or "deletionTimestamp" in pod["metadata"]:
                return False
            conditions = pod["status"].get("conditions", ())
            held = [each["type"] for each in conditions if each["status"] == "True"]
            return state in {pod["status"]["phase"], *held}

        async def all_reached():
            return all([await is_reached(name) for name in names])

        await wait_until(all_reached, what=f"{names}: {state}", timeout_seconds=ROLLOUT_SECONDS)

    async def lose_volumes(self, *names):
        """End these pods, and leave their successors without a disk. Return a lost host's name."""
        for name in names:
            claim = await self.get(f"persistentvolumeclaims/data-{name}")
            await self.host.lose(claim["spec"]["volumeName"])
        await self.run(f"kubectl -n quorate delete pod --now --wait=false {' '.join(names)}")
        await self.wait_for("Pending", *names)
        await self.host.api.call("POST", "/api/v1/nodes", {"metadata": {"name": "lost"}})
        return "lost"

    async def launch(self, script):
        config = str(self.folder / "config")
        token = {"QUORATE_TOKEN": self.token} if self.token else {}
        return await super().launch(script, KUBECONFIG=config, HOME=str(self.folder), **token)

    async def run(self, script):
        return await super().run(script, seconds=ROLLOUT_SECONDS)


class ReachableS3(S3Server):
    """It also listens on the pods' bridge, which is the only other interface of their network."""

    def _options(self):
        return [*super()._options(), "-ip.bind=0.0.0.0"]


@pytest.fixture(scope="module")
def images(tmp_path_factory):
    """A file with all images."""
    if reason := why_not():
        skip_out_loud(reason)
    built, file = Engine.connect().image_of(ROOT), tmp_path_factory.mktemp("images") / "all.tar"
    released = unpack(LAST, file.with_name("released"))
    try:
        for tag, line in IMAGES.items():
            dockerfile = f"FROM {built}\n{line}\n".encode()
            subprocess.run(
                ["docker", "build", "-t", tag, "-f-", released], input=dockerfile, check=True
            )
        subprocess.run(["docker", "save", "--output", file, *IMAGES], check=True)
    finally:
        subprocess.run(["docker", "rmi", *IMAGES], check=False)
    yield file
    file.unlink()


@pytest.fixture
def values():
    """More values for the chart."""
    return "workers.replicas=1"


@pytest.fixture
async def site(images, values, tmp_path):
    async with Host(tmp_path).running(images, disk_kibibytes=DISK_KIBIBYTES) as host:
        site = Namespace(host)
        await site.install(values)
        yield site


async def upgrade(site):
    await site.run(pages.blocks("kubernetes.md#upgrade")[0])
    images = {pod["spec"]["containers"][0]["image"] for pod in await site.pods()}
    assert images == {"registry.example.com/quorate:2"}


async def test_an_upgrade_under_load_loses_no_task(site):
    service = (await site.get("services/quorate"))["spec"]["clusterIP"]
    acknowledged, is_over = set(), asyncio.Event()

    async def submit():
        async with Client(
            f"http://{service}:5000", token=site.token, patience_seconds=SECONDS
        ) as client:
            while not is_over.is_set():
                # The delay limits the rate, so that the small disks keep all finished tasks.
                handle = await client.submit("noop", delay=0.2)
                acknowledged.add(handle.id)
                await handle.result(timeout=SECONDS)

    async with asyncio.TaskGroup() as load:
        for _ in range(CLIENTS):
            load.create_task(submit())
        await upgrade(site)
        is_over.set()

    await site.settled()
    assert len(acknowledged) > 100
    for node in site.running:
        async with node.client() as client:
            assert {task["id"] async for task in client.tasks(status="completed")} == acknowledged


async def test_a_lost_volume_is_replaced(site, tasks, runbook):
    book = runbook("kubernetes.md#when-a-pod-a-zone-or-a-volume-fails")
    lost = await site.lose_volumes("quorate-0")

    await site.run(book.script("delete node").replace("HOST", lost))
    await book.run("delete pvc")
    await site.wait_for("Ready", *NODES)

    await tasks.check()


async def restore(site, runbook, command=None, *, is_held=False):
    """Run steps 2 to 5 of the restore. *command* takes the place of step 3. Return step 6."""
    book = runbook("disaster-recovery.md#restore-on-kubernetes")
    from_file, _from_s3 = book.script("quorate.backup"), book.script("s3://")
    rename, *_, end_maintenance, clean_up = book.blocks
    await site.wait_for("Running", *NODES)
    await site.run(rename)
    await site.run(command or from_file)
    await site.run(pages.blocks("kubernetes.md#stop-all-nodes")[1])
    if not is_held:
        await site.run(end_maintenance)
    return clean_up


async def stop_all(runbook):
    book = runbook("kubernetes.md#stop-all-nodes")
    book.script("stopped=false")  # `restore` runs it.
    await book.run("stopped=true")


async def test_an_encrypted_backup_is_restored_from_s3(site, tasks, runbook):
    if program("weed") is None:
        skip_out_loud("weed is not installed: see scripts/install-programs")
    first, key = next_base(), x25519.Identity.generate()
    variables = variables_for(f"http://{ADDRESS}:{first}")
    (site.folder / "s3.env").write_text("".join(f"{n}={v}\n" for n, v in variables.items()))
    (site.folder / "backup.key").write_text(str(key))
    await site.run(pages.blocks("kubernetes.md#backups")[0])
    command = pages.blocks("disaster-recovery.md#restore-on-kubernetes")[2]

    with ReachableS3(site.folder / "s3", range(first, first + PORTS)):
        await site.run(
            f"set -a; . s3.env; quorate backup s3://backups/production/NAME --url {site.urls}"
            f" --encrypt-to {key.to_public()}"
        )
        async with site.client() as client:
            await client.submit("job", queue="after-the-backup")
        await site.run(
            "helm upgrade quorate deploy/helm/quorate -n quorate --reset-then-reuse-values"
            " --set nodes.envSecret=quorate-s3"
        )
        await stop_all(runbook)
        await restore(site, runbook, command)

    await tasks.check()
    async with site.client() as client:
        assert {task["id"] async for task in client.tasks()} == tasks.known.keys()


async def test_the_last_volume_of_a_cluster_is_enough(site, tasks, runbook):
    book = runbook("disaster-recovery.md#kubernetes-a-majority-is-lost")
    await tasks.check()
    lost = await site.lose_volumes("quorate-0", "quorate-1")

    await site.run(book.script("delete node").replace("HOST", lost))
    await stop_all(runbook)
    await site.wait_for("Running", "quorate-2")
    await book.run("quorate backup")
    await book.run("delete pvc")
    clean_up = await restore(site, runbook)
    await tasks.check()
    assert len(list(site.folder.glob("disk-*/old"))) == 1
    await site.run(clean_up)

    assert list(site.folder.glob("disk-*/old")) == []


async def test_an_old_volume_is_retired_and_gives_up_its_stray_task(site, tasks, runbook):
    book = runbook("disaster-recovery.md#kubernetes-recover-tasks-from-an-old-volume")
    await site.run(f"quorate backup quorate.backup --url {site.urls}")
    await tasks.add("waiting", 1)
    await tasks.check()
    await stop_all(runbook)
    await restore(site, runbook)
    await site.run(book.script("stopped=true"))
    await site.wait_for("Running", "quorate-1")
    swap = 'import os, shutil; shutil.rmtree("/data/node"); os.rename("/data/old", "/data/node")'
    await site.run(f"kubectl -n quorate exec quorate-1 -- python -c '{swap}'")
    start = pages.blocks("kubernetes.md#stop-all-nodes")[1]
    await site.run(start.splitlines()[0])
    await site.run("until kubectl -n quorate logs quorate-1 | grep 'is retired'; do sleep 1; done")

    await book.run("stopped=true")
    await site.wait_for("Running", "quorate-1")
    await book.run("quorate backup")
    await site.run(start)
    await site.settled()
    await site.run(f"export QUORATE_URL={site.urls}\n{book.script('resubmit')}")

    await tasks.check()


async def halt(site):
    """Make all nodes halt, and return the id of the task that causes it."""
    async with site.client() as client:
        handle = await client.submit("poison", queue="none", delay=0.5)
    await seen(site.running, lambda view: view["trouble"])
    pods = " ".join(NODES)
    await site.run(f"kubectl -n quorate wait --for=condition=Ready=false --timeout=90s pod {pods}")
    return handle.id


@pytest.mark.parametrize("values", [f"image={HALTING_IMAGE}"], ids=["halting"])
async def test_halted_nodes_go_on_with_a_fixed_release(site, tasks):
    tasks.known[await halt(site)] = "pending", None

    await upgrade(site)

    await tasks.check()


@pytest.mark.parametrize("values", [f"image={HALTING_IMAGE}"], ids=["halting"])
async def test_all_nodes_halt_and_go_on_from_the_entry_before(site, tasks, runbook):
    book = runbook("disaster-recovery.md#kubernetes-all-nodes-have-halted")
    await halt(site)
    said = await site.run(f"{book.blocks[0].strip()} || true")
    index, culprit = re.search(r"Log entry (\d+).*?on the task (\S+)", said, re.DOTALL).groups()

    await book.run("workers.stopped=true")
    await stop_all(runbook)
    await site.wait_for("Running", *NODES)
    await site.run(book.script("--until").replace("4711", index))
    await restore(site, runbook, book.script("quorate restore"), is_held=True)
    await site.run(book.script("quorate delete").replace("ID", culprit))
    await book.run("maintenance off")

    await tasks.check()
    async with site.client() as client:
        await (await client.submit("noop")).result(timeout=SECONDS)
