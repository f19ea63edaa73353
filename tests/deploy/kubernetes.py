"""Kubernetes' real API server and controllers, with a stand-in for the scheduler and the kubelet.

The stand-in runs each pod's container as a process of this host. Everything listens on the loopback
address, so it replaces the ports, host names and folders of a pod with local ones.
"""

from __future__ import annotations

import asyncio
import base64
import collections
import contextlib
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
from datetime import UTC, datetime
from ipaddress import ip_network
from pathlib import Path
from secrets import token_hex

import aiohttp
import pytest
import trustme

from quorate.runtime.child_process import PROGRAM
from tests.ports import HOST, next_port
from tests.waiting import wait_until

PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "helm", "kubectl")
CONTROLLERS = (
    "statefulset,disruption,deployment,replicaset,job,serviceaccount,pvc-protection,"
    "horizontalpodautoscaling"
)
SERVICES = ip_network("10.96.0.0/24")  # The first address is the API server's.
ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
BROKEN_IMAGE = "quorate:broken"  # Nodes with this image never start.
WAIT_SECONDS = 180
SYNC_SECONDS = 1.0


def start(command, log, environment=None):
    with log.open("ab") as output:
        return subprocess.Popen(command, stdout=output, stderr=output, env=environment)


class ControlPlane:
    """etcd, the API server and the controllers."""

    def __init__(self, folder, *, address=HOST, controllers=CONTROLLERS):
        if missing := [name for name in PROGRAMS if shutil.which(name) is None]:
            pytest.skip(f"{', '.join(missing)} not installed: see scripts/install-programs")
        self.folder, self.port, self._token = folder, next_port(), token_hex(16)
        self.url = f"https://{address}:{self.port}"
        self._address, self._controllers = address, controllers
        self._processes = []
        authority = trustme.CA()
        authority.cert_pem.write_to_path(folder / "ca.crt")
        issued = authority.issue_cert(address, str(SERVICES[1]))
        issued.cert_chain_pems[0].write_to_path(folder / "tls.crt")
        issued.private_key_pem.write_to_path(folder / "tls.key")
        (folder / "tokens.csv").write_text(f"{self._token},admin,1,system:masters\n")
        cluster = {"server": self.url, "certificate-authority": str(folder / "ca.crt")}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (folder / "config").touch(mode=0o600)
        (folder / "config").write_text(json.dumps(config))

    @contextlib.asynccontextmanager
    async def running(self):
        tls = ssl.create_default_context(cafile=self.folder / "ca.crt")
        headers = {"Authorization": f"Bearer {self._token}"}
        connector = aiohttp.TCPConnector(ssl=tls)
        try:
            async with aiohttp.ClientSession(headers=headers, connector=connector) as self._http:
                await self._start_all()
                yield self
        finally:
            for process in self._processes:
                process.kill()
                process.wait()

    async def call(self, method, path, body=None):
        """The API's answer; None if the object is gone, or has changed."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        options = {"json": body, "headers": {"Content-Type": kind}}
        async with self._http.request(method, self.url + path, **options) as answer:
            assert answer.ok or answer.status in {404, 409}, await answer.text()
            return await answer.json() if answer.ok else None

    async def helm(self, *arguments):
        command = ["helm", "--kubeconfig", self.folder / "config", *arguments]
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.folder)}
        done = await asyncio.to_thread(
            subprocess.run, command, env=environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stderr

    async def _start_all(self):
        folder = self.folder
        etcd, peer = (f"http://{HOST}:{next_port()}" for _ in range(2))
        self._start(
            "etcd",
            data_dir=folder / "etcd",
            listen_client_urls=etcd,
            advertise_client_urls=etcd,
            listen_peer_urls=peer,
            initial_advertise_peer_urls=peer,
            initial_cluster=f"default={peer}",
        )
        self._start(
            "kube-apiserver",
            etcd_servers=etcd,
            bind_address=self._address,
            advertise_address=self._address,
            # A Service cannot lead to the loopback address.
            endpoint_reconciler_type="none" if self._address == HOST else "lease",
            kubelet_preferred_address_types="InternalIP",
            secure_port=self.port,
            tls_cert_file=folder / "tls.crt",
            tls_private_key_file=folder / "tls.key",
            token_auth_file=folder / "tokens.csv",
            authorization_mode="RBAC",
            service_account_issuer=self.url,
            service_account_key_file=folder / "tls.key",
            service_account_signing_key_file=folder / "tls.key",
            service_cluster_ip_range=SERVICES,
        )
        await wait_until(self._is_ready, what="the API server", timeout_seconds=WAIT_SECONDS)
        self._start(
            "kube-controller-manager",
            kubeconfig=folder / "config",
            controllers=self._controllers,
            root_ca_file=folder / "ca.crt",
            horizontal_pod_autoscaler_sync_period="2s",
            leader_elect="false",
            secure_port=0,
        )

    def _start(self, program, **options):
        flags = [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]
        self._processes.append(
            start([program, *flags], self.folder / f"{program}.log", {"PATH": os.environ["PATH"]})
        )

    async def _is_ready(self):
        assert all(each.poll() is None for each in self._processes), f"see {self.folder}/*.log"
        await asyncio.sleep(SYNC_SECONDS)
        with contextlib.suppress(aiohttp.ClientError):
            async with self._http.get(f"{self.url}/readyz") as answer:
                return answer.ok
        return False


class Kubelet:
    """Runs the pods of one namespace, and reports their status.

    *make_volume* makes the folder of a new claim.
    """

    def __init__(self, api, namespace, make_volume=Path.mkdir):
        self.down = set()  # The names of pods whose host has failed.
        self.pods = {}  # By name, as of the last round.
        self.stopped = []  # Each node that was stopped while it ran, and the others that ran.
        self._api, self._path = api, f"/api/v1/namespaces/{namespace}"
        self._folder = api.folder / namespace
        self._folder.mkdir()
        self._make_volume = make_volume
        self._processes = {}  # By the name of the pod.
        self._ports = collections.defaultdict(next_port)  # By pod name and port.

    def url(self, name):
        return f"http://{HOST}:{self._ports[name, 5000]}"

    def log(self, name):
        return self._folder / f"{name}.log"

    async def secret(self, name):
        secret = await self._api.call("GET", f"{self._path}/secrets/{name}")
        return {key: base64.b64decode(text) for key, text in secret["data"].items()}

    async def token(self, name):
        return (await self.secret("quorate-tokens"))[name].decode()

    def local(self, text, name=None):
        """Translate the addresses in a text, as the pod *name* would read them."""
        address = r"(?:0\.0\.0\.0|([\w-]+)\.quorate-nodes):(\d+)"
        return re.sub(address, lambda m: f"{HOST}:{self._ports[m[1] or name, int(m[2])]}", text)

    async def run(self):
        try:
            async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(10)) as self._http:
                while True:
                    listed = (await self._api.call("GET", f"{self._path}/pods"))["items"]
                    for pod in listed:
                        await self._sync(pod["metadata"]["name"], pod)
                    self.pods = {pod["metadata"]["name"]: pod for pod in listed}
                    await asyncio.sleep(SYNC_SECONDS)
        finally:
            for process in self._processes.values():
                process.kill()
                process.wait()

    async def _sync(self, name, pod):
        path, [container] = f"{self._path}/pods/{name}", pod["spec"]["containers"]
        if "nodeName" not in pod["spec"]:
            binding = {"metadata": {"name": name}, "target": {"name": "host"}}
            if await self._can_schedule(pod):
                await self._api.call("POST", f"{path}/binding", binding)
            return
        if "deletionTimestamp" in pod["metadata"]:
            await self._stop(name, container)
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}}
            await self._api.call("DELETE", path, options)
            return
        is_broken = container["name"] == "node" and container["image"] == BROKEN_IMAGE
        if name in self.down and name in self._processes:
            self._processes[name].kill()
            self._processes.pop(name).wait()
        elif name not in {*self.down, *self._processes} and not is_broken:
            self._processes[name] = await self._start(name, pod, container)
        await self._report(path, pod, container, self._processes.get(name))

    async def _stop(self, name, container):
        if (process := self._processes.get(name)) is None:
            return
        if container["name"] == "node":
            others = [each for each in self._processes if re.fullmatch(r"quorate-\d", each)]
            self.stopped.append((name, sorted(set(others) - {name})))
        process.terminate()
        await asyncio.to_thread(process.wait)
        del self._processes[name]

    async def _start(self, name, pod, container):
        folders = {}
        volumes = {each["name"]: each for each in pod["spec"]["volumes"]}
        for mount in container["volumeMounts"]:
            volume = volumes[mount["name"]]
            folders[mount["mountPath"]] = folder = await self._folder_of(name, volume)
            for file, content in (await self._files(pod, volume)).items():
                (folder / file).touch(mode=0o600)
                (folder / file).write_bytes(content)
        fields = {"metadata.name": name, "status.podIP": HOST}
        variables = {
            "KUBERNETES_SERVICE_HOST": HOST,
            "KUBERNETES_SERVICE_PORT": str(self._api.port),
        }
        for each in container.get("env", ()):
            if key := each.get("valueFrom", {}).get("secretKeyRef"):
                variables[each["name"]] = (await self.secret(key["name"]))[key["key"]].decode()
                continue
            text = each.get("value") or fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
            variables[each["name"]] = self._local(text, name, folders)
        program = PROGRAM
        if "command" in container:
            account = str(folders[ACCOUNT])
            program = [
                sys.executable,
                *(w.replace(ACCOUNT, account) for w in container["command"][1:]),
            ]
        return start([*program, *container["args"]], self.log(name), variables)

    def _local(self, text, name, folders):
        """Translate the addresses and paths in the value of a variable."""
        if text.startswith("/"):
            _, top, rest = text.split("/", 2)
            return str(folders[f"/{top}"] / rest)
        if text == "8080":
            return str(self._ports[name, 8080])
        return self.local(text, name)

    async def _claim(self, volume):
        name = volume["persistentVolumeClaim"]["claimName"]
        return await self._api.call("GET", f"{self._path}/persistentvolumeclaims/{name}")

    async def _can_schedule(self, pod):
        """Like Kubernetes' scheduler, wait while a claim is missing or is being deleted."""
        volumes = [each for each in pod["spec"]["volumes"] if "persistentVolumeClaim" in each]
        claims = [await self._claim(each) for each in volumes]
        return all(claim and "deletionTimestamp" not in claim["metadata"] for claim in claims)

    async def _folder_of(self, name, volume):
        if "persistentVolumeClaim" in volume:
            folder = self._folder / (await self._claim(volume))["metadata"]["uid"]
            if not folder.exists():
                self._make_volume(folder)
            return folder
        folder = self._folder / name / volume["name"]
        folder.mkdir(parents=True, exist_ok=True)
        return folder

    async def _files(self, pod, volume):
        if "secret" in volume:
            return await self.secret(volume["secret"]["secretName"])
        if "projected" in volume:
            path = f"{self._path}/serviceaccounts/{pod['spec']['serviceAccountName']}/token"
            return {
                "token": (await self._api.call("POST", path, {"spec": {}}))["status"][
                    "token"
                ].encode(),
                "ca.crt": (self._api.folder / "ca.crt").read_bytes(),
                "namespace": pod["metadata"]["namespace"].encode(),
            }
        return {}

    async def _report(self, path, pod, container, process):
        """Update the pod's status if it has changed."""
        phase, state, is_ready = "Running", {"waiting": {"reason": "CrashLoopBackOff"}}, False
        if process is not None and process.poll() is None:
            state, is_ready = (
                {"running": {}},
                await self._passes(pod["metadata"]["name"], container),
            )
        elif process is not None and pod["spec"]["restartPolicy"] == "Never":
            phase = "Failed" if process.returncode else "Succeeded"
            state = {"terminated": {"exitCode": process.returncode}}
        summary = f"{phase} {next(iter(state))} {is_ready}"
        if pod["status"].get("message") == summary:
            return
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now()}
        about = {"name": container["name"], "image": container["image"], "ready": is_ready}
        status = {
            "phase": phase,
            "message": summary,
            "conditions": [ready],
            "containerStatuses": [about | {"state": state}],
        }
        await self._api.call("PATCH", f"{path}/status", {"status": status})

    async def _passes(self, name, container):
        probe = container.get("readinessProbe", {})
        try:
            if "httpGet" in probe:
                async with self._http.get(self.url(name) + probe["httpGet"]["path"]) as answer:
                    return answer.ok
            if "tcpSocket" in probe:
                port = self._ports[name, probe["tcpSocket"]["port"]]
                _reader, writer = await asyncio.open_connection(HOST, port)
                writer.close()
                await writer.wait_closed()
        except (aiohttp.ClientError, OSError):
            return False
        return True


def now():
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
