"""A whole Kubernetes on one host, with the real kubelet, containerd, scheduler and kube-proxy.

It runs in a network namespace without a route out, which the test's thread enters too. Only the
name server is ours. No network policy is enforced, and the volumes are small disks in memory.
"""

import asyncio
import contextlib
import json
import os
import shutil
import subprocess
from ipaddress import ip_network
from pathlib import Path
from secrets import token_hex

from tests.crash import disks
from tests.deploy import dns, kubernetes
from tests.deploy.kubernetes import SERVICES, WAIT_SECONDS, ControlPlane
from tests.deploy.networks import own_network
from tests.waiting import wait_until

PROGRAMS = (
    *kubernetes.PROGRAMS,
    *("kubelet", "kube-scheduler", "kube-proxy", "host-local"),
    *("containerd", "ctr", "runc", "ip", "iptables", "unshare", "findmnt"),
)
PODS = ip_network("10.244.0.0/24")
ADDRESS = str(PODS[1])
PAUSE_IMAGE = "registry.example.com/quorate:pause"  # Its process holds the namespaces of a pod.
VOLUMES = 5
_NODE = "/api/v1/nodes/host"
# A bridge without a fixed hardware address would change it as pods come and go.
_NETWORK = f"""
link add pods address 02:00:00:00:00:01 type bridge
address add {ADDRESS}/{PODS.prefixlen} dev pods
link set pods up
route add {SERVICES} dev pods
"""
_CONTAINERD = """
version = 2
[plugins."io.containerd.internal.v1.opt"]
path = "{folder}/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause_image}"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {{bin_dir = "{plugins}", conf_dir = "{folder}"}}
"""


def why_not():
    """Why no kubelet can run here; empty if one can. Leaves nothing behind."""
    if missing := [name for name in PROGRAMS if shutil.which(name) is None]:
        return f"{', '.join(missing)} not installed: see scripts/install-programs"
    if reason := disks.why_not(loop=False):
        return reason
    if not os.access("/sys/fs/cgroup", os.W_OK):
        return "the kubelet needs to write to /sys/fs/cgroup"
    trial = "ip link add type bridge && ip link add type veth && iptables -t nat -N trial"
    command = ["unshare", "--net", "--pid", "--fork", "--mount-proc", "sh", "-c", trial]
    tried = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    return f"pods can have no network here: {tried.stderr}" if tried.returncode else ""


class Host:
    """The only host of the cluster, with `VOLUMES` disks. Its logs are in *folder*."""

    def __init__(self, folder):
        self.folder = folder
        self.api = ControlPlane(folder, address=ADDRESS, controllers="*")
        self._cgroup = f"quorate-test-{token_hex(4)}"

    @contextlib.asynccontextmanager
    async def running(self, images, *, disk_kibibytes):
        """*images* is a file from `docker save`, which must include `PAUSE_IMAGE`."""
        self._write_settings()
        async with contextlib.AsyncExitStack() as stack:
            stack.enter_context(own_network(_NETWORK))
            await stack.enter_async_context(self.api.running())
            for number in range(VOLUMES):
                disk = disks.SmallDisk(self.folder / f"disk-{number}", kibibytes=disk_kibibytes)
                stack.callback(disk.unmount)
                disk.path.chmod(0o755)  # As on a new file system, only root may write.
                await self.api.call("POST", "/api/v1/persistentvolumes", _volume(disk.path))
            await stack.enter_async_context(self._name_server())
            await stack.enter_async_context(self._kubelet(images))
            await self._label({f"disk-{number}": "" for number in range(VOLUMES)})
            yield self

    async def lose(self, volume):
        """From now on, a new pod that needs this PersistentVolume finds no host."""
        await self._label({volume: None})

    async def _label(self, labels):
        assert await self.api.call("PATCH", _NODE, {"metadata": {"labels": labels}})

    @contextlib.asynccontextmanager
    async def _name_server(self):
        serving = asyncio.create_task(dns.serve(self.api, ADDRESS))
        try:
            yield
        finally:
            serving.cancel()
            await asyncio.wait([serving])
        assert serving.cancelled(), serving.exception()

    @contextlib.asynccontextmanager
    async def _kubelet(self, images):
        log = self.folder / "host.log"
        with log.open("wb") as output:
            process = await asyncio.create_subprocess_exec(
                *(Path(__file__).with_suffix(".sh"), self._cgroup, images, ADDRESS),
                cwd=self.folder,
                env={"PATH": os.environ["PATH"]},
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                start_new_session=True,  # A Ctrl-C must not interrupt its cleanup.
            )

        async def is_registered():
            assert process.returncode is None, log.read_text()
            return await self.api.call("GET", _NODE)

        try:
            what = f"the kubelet (see {self.folder}/*.log)"
            await wait_until(is_registered, what=what, timeout_seconds=WAIT_SECONDS)
            yield
        finally:
            process.stdin.close()
            await process.wait()
            shutil.rmtree(self.folder / "private", ignore_errors=True)  # The unpacked images.
        assert process.returncode == 0, log.read_text()

    def _write_settings(self):
        folder, plugins = self.folder, Path(shutil.which("host-local")).resolve().parent
        containerd = _CONTAINERD.format(folder=folder, plugins=plugins, pause_image=PAUSE_IMAGE)
        addresses = {"type": "host-local", "subnet": str(PODS), "routes": [{"dst": str(SERVICES)}]}
        bridge = {"type": "bridge", "bridge": "pods", "isGateway": True, "ipam": addresses}
        network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]}
        kubelet = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"},
            "clusterDNS": [ADDRESS],
            "clusterDomain": dns.DOMAIN,
            "resolvConf": os.devnull,
            "cgroupRoot": f"/{self._cgroup}",
            "failCgroupV1": False,
            "failSwapOn": False,
            "protectKernelDefaults": True,
            "oomScoreAdj": 0,
            # However full the machine's disk is, no image is deleted and no pod is evicted.
            "imageGCHighThresholdPercent": 100,
            "evictionHard": {"memory.available": "100Mi"},
        }
        (folder / "containerd.toml").write_text(containerd)
        (folder / "0-pods.conflist").write_text(json.dumps(network))  # The first file counts.
        (folder / "kubelet.json").write_text(json.dumps(kubelet))


def _volume(path):
    """A PersistentVolume that is on the host while the host has a label with its name."""
    on_host = {"matchExpressions": [{"key": path.name, "operator": "Exists"}]}
    spec = {
        "capacity": {"storage": "10Gi"},
        "accessModes": ["ReadWriteOnce"],
        "local": {"path": str(path)},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [on_host]}},
    }
    return {"metadata": {"name": path.name}, "spec": spec}
