"""The runbooks of `kubernetes.md` lose nothing on a nearly full cluster.

helm, kubectl, the API server, the controllers and the chart's rollout are real. The scheduler and
the kubelet are the stand-in of `tests/deploy/kubernetes.py`, so `kubectl exec`, which needs a real
kubelet, runs its command on this host with the pod's address. `test_kubelet.py` runs the
runbooks that work on a pod's volume.
"""

import asyncio
import re
import shutil

import pytest

from quorate import Client
from tests.crash.conftest import skip_out_loud
from tests.crash.disks import SmallDisk, why_not
from tests.deploy.kubernetes import ControlPlane, Kubelet
from tests.manual.pages import ROOT
from tests.node.test_single_node import get
from tests.runbooks import pages
from tests.runbooks.installation import Installation, Node
from tests.runbooks.site import DISK_KIBIBYTES

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

ROLLOUT_SECONDS = 400
KUBECTL = """
[ "$3" = exec ] || exec {kubectl} "$@"
case "$4" in {pods} esac
export QUORATE_TOKEN="$(cat tokens/admin)"
shift 5
exec "$@"
"""
ROLLED_OUT = "kubectl -n quorate rollout status deployment/quorate-rollout"


class Namespace(Installation):
    """The namespace `quorate`, in which each claim gets a small disk."""

    def __init__(self, api):
        super().__init__(api.folder)
        self.api, self.disks = api, []
        self.kubelet = Kubelet(api, "quorate", self._make_disk)
        (self.folder / "deploy").symlink_to(ROOT / "deploy")
        urls = {f"quorate-{number}": self.kubelet.url(f"quorate-{number}") for number in range(5)}
        pods = " ".join(f"{pod}) export QUORATE_URL={url};;" for pod, url in urls.items())
        self.add_program("kubectl", KUBECTL.format(kubectl=shutil.which("kubectl"), pods=pods))

    @property
    def pods(self):
        """The pods of the nodes, by name."""
        pods = self.kubelet.pods.items()
        return {name: pod for name, pod in pods if re.fullmatch(r"quorate-\d", name)}

    @property
    def running(self):
        urls = map(self.kubelet.url, self.pods)
        return [Node(url.removeprefix("http://"), self.token) for url in urls]

    async def launch(self, script):
        config = str(self.folder / "config")
        script = self.kubelet.local(script)
        return await super().launch(script, KUBECONFIG=config, HOME=str(self.folder))

    async def run(self, script):
        return await super().run(script, seconds=ROLLOUT_SECONDS)

    def _make_disk(self, path):
        self.disks.append(SmallDisk(path, kibibytes=DISK_KIBIBYTES))


@pytest.fixture
async def site(tmp_path, request):
    if reason := why_not(loop=False):
        skip_out_loud(reason)
    async with ControlPlane(tmp_path).running() as api:
        site = Namespace(api)
        running = asyncio.create_task(site.kubelet.run())
        try:
            _build, namespace, chart, _look = pages.blocks("kubernetes.md#install")
            install = getattr(request, "param", None) or f"{chart.strip()} --set workers.replicas=0"
            await site.run(f"{namespace}\n{install}\n{ROLLED_OUT}")
            yield site
        finally:
            running.cancel()
            await asyncio.wait([running])
            for disk in site.disks:
                disk.unmount()
        assert running.cancelled(), running.exception()


async def members(site):
    return [each["id"] for each in (await site.settled())["members"]]


# The manifests are the chart with its defaults. The other tests install the chart itself.
@pytest.mark.parametrize(
    "site", ["kubectl apply -k deploy/kubernetes"], ids=["manifests"], indirect=True
)
async def test_a_new_installation_runs_a_task_and_refuses_strangers(site):
    async with Client(site.urls, token=(site.folder / "tokens/app").read_text()) as client:
        assert await (await client.submit("echo", 7)).result(timeout=ROLLOUT_SECONDS) == 7

    assert "quorate-2" in await site.run("kubectl -n quorate exec quorate-0 -- quorate cluster")
    assert [get(f"http://{node.http}/cluster/backup")[0] for node in site.running] == [401] * 3


async def test_the_cluster_grows_to_five_nodes_and_shrinks_again(site, tasks, runbook):
    book = runbook("kubernetes.md#change-the-number-of-nodes")

    await book.run("replicas=5")
    await site.run(ROLLED_OUT)
    await tasks.check()
    assert await members(site) == [f"quorate-{number}" for number in range(5)]
    await book.run("replicas=3")
    await site.run(ROLLED_OUT)

    await tasks.check()
    assert await members(site) == ["quorate-0", "quorate-1", "quorate-2"]
    assert len((await site.run("kubectl -n quorate get pvc -o name")).split()) == 3


async def test_a_pod_gets_a_new_disk(site, tasks, runbook):
    book = runbook("kubernetes.md#when-a-pod-a-zone-or-a-volume-fails")
    await site.api.call("POST", "/api/v1/nodes", {"metadata": {"name": "host"}})
    site.kubelet.down.add("quorate-0")

    await site.run(book.script("delete node").replace("HOST", "host"))
    await book.run("delete pvc")
    site.kubelet.down.clear()
    await site.run("kubectl -n quorate wait --for=create pod/quorate-0 --timeout=90s")
    await site.run("kubectl -n quorate wait --for=condition=Ready pod/quorate-0 --timeout=90s")

    await tasks.check()
    assert (len(site.running), len(site.disks)) == (3, 4)


async def test_the_pods_are_upgraded(site, tasks, runbook):
    book = runbook("kubernetes.md#upgrade")
    book.unused.remove("quorate cluster upgrade")  # The text names the script's last command.

    await book.run("--set image=")

    await tasks.check()
    images = [pod["spec"]["containers"][0]["image"] for pod in site.pods.values()]
    assert images == ["registry.example.com/quorate:2"] * 3
