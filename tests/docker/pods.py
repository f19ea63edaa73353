"""Runs the pods of deploy/kubernetes as containers, configured from their manifests.

There is no scheduler. Each test starts and stops pods itself, in place of the Kubernetes
controllers. As in Kubernetes, a restarted pod keeps its name and its volume but gets a new address.
"""

from __future__ import annotations

import ipaddress
import itertools
import json
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from secrets import token_hex
from typing import Any, NamedTuple

import docker
import yaml  # type: ignore[import-untyped]
from docker.types import IPAMConfig, IPAMPool, Mount

from quorate.chaos.targets.addresses import free_subnet
from quorate.chaos.targets.engine import PROJECT, Engine

# The files of each Secret.
Secrets = Mapping[str, Mapping[str, str]]
SECRETS: dict[str, Mapping[str, str]] = {"quorate": {"cluster": token_hex(32)}}

# This script prepares a new volume as Kubernetes does, making it writable for the `fsGroup` group.
# A data volume also gets a directory that only root can read.
PREPARE_VOLUME = """
import json, os, pathlib, sys
volume, group, files = pathlib.Path("/volume"), int(sys.argv[1]), json.loads(sys.argv[2])
(volume / "lost+found").mkdir(mode=0o700)
for name, text in files.items():
    (volume / name).write_text(text)
    os.chown(volume / name, 0, group)
    (volume / name).chmod(0o440)
os.chown(volume, 0, group)
volume.chmod(0o2775)
"""


class Ended(NamedTuple):
    """How a container ended, and what it printed."""

    status: int
    output: str


class Pods:
    """The pods of one cluster, in a network of their own."""

    def __init__(self, engine: Engine, image: str, manifests: Path, secrets: Secrets) -> None:
        self._client = docker.from_env()
        self._engine = engine
        self._image = image
        self._project = f"quorate-pods-{token_hex(4)}"
        self._labels = {PROJECT: self._project}
        subnet = free_subnet(engine.subnets())
        self._addresses = self._count_up(subnet)
        self._network = self._client.networks.create(
            self._project,
            labels=self._labels,
            ipam=IPAMConfig(pool_configs=[IPAMPool(subnet=subnet)]),
        )
        self._secrets = secrets
        [self._nodes] = _objects(manifests / "nodes.yaml", "StatefulSet")
        [self._workers] = _objects(manifests / "workers.yaml", "Deployment")
        self._volumes: set[str] = set()
        self.addresses: dict[str, str] = {}  # The address of each running pod.

    @staticmethod
    def _count_up(subnet: str) -> Iterator[str]:
        return map(str, itertools.islice(ipaddress.ip_network(subnet).hosts(), 1, None))

    def close(self) -> None:
        """Remove the containers, the volumes and the network."""
        self._engine.remove_project(self._project)
        self._client.close()

    @property
    def nodes(self) -> list[str]:
        """The names of all nodes, in the order of their numbers."""
        name = self._nodes["metadata"]["name"]
        return [f"{name}-{number}" for number in range(self._nodes["spec"]["replicas"])]

    def url(self, node: str, probe: str) -> str:
        """The address at which Kubernetes would probe a node: `readinessProbe` and so on."""
        [container] = self._nodes["spec"]["template"]["spec"]["containers"]
        checked = container[probe]["httpGet"]
        ports = {each["name"]: each["containerPort"] for each in container["ports"]}
        scheme = checked.get("scheme", "HTTP").lower()
        return f"{scheme}://{self.addresses[node]}:{ports[checked['port']]}{checked['path']}"

    def start_node(self, name: str) -> None:
        """Start a pod of the StatefulSet, with the volume that belongs to this pod name."""
        domain = self._nodes["spec"]["serviceName"]
        self._start(name, self._nodes, names=[f"{name}.{domain}"])

    def start_worker(self, name: str, command: Sequence[str] = ()) -> None:
        """Start a pod of the Deployment, or another program in such a pod."""
        self._start(name, self._workers, names=[], command=command)

    def stop(self, name: str) -> Ended:
        """Delete a pod: SIGTERM, and SIGKILL after the grace period."""
        owner = self._nodes if name in self.nodes else self._workers
        grace = owner["spec"]["template"]["spec"]["terminationGracePeriodSeconds"]
        self._container(name).stop(timeout=grace)
        return self.ended(name)

    def kill(self, name: str) -> Ended:
        """End a pod at once, as when its host fails."""
        self._container(name).kill()
        return self.ended(name)

    def _container(self, name: str) -> Any:
        return self._client.containers.get(f"{self._project}-{name}")

    def ended(self, name: str) -> Ended:
        """Wait until a pod ends by itself, and remove it."""
        container = self._container(name)
        ended = Ended(container.wait()["StatusCode"], container.logs(stderr=False).decode())
        container.remove()
        del self.addresses[name]
        return ended

    def _start(
        self, name: str, owner: dict[str, Any], *, names: Sequence[str], command: Sequence[str] = ()
    ) -> None:
        pod = owner["spec"]["template"]["spec"]
        [container] = pod["containers"]
        identity, rights = pod["securityContext"], container["securityContext"]
        self.addresses[name] = next(self._addresses)
        place = self._client.api.create_endpoint_config(
            aliases=list(names), ipv4_address=self.addresses[name]
        )
        self._client.containers.run(
            self._image,
            list(command[1:]) or container["args"],
            entrypoint=list(command[:1]) or None,
            name=f"{self._project}-{name}",
            hostname=name,
            detach=True,
            labels=self._labels,
            environment=dict(self._variables(container, name)),
            user=f"{identity['runAsUser']}:{identity['runAsGroup']}",
            group_add=[identity["fsGroup"]],
            read_only=rights["readOnlyRootFilesystem"],
            cap_drop=rights["capabilities"]["drop"],
            security_opt=["no-new-privileges:true"] * (not rights["allowPrivilegeEscalation"]),
            mem_limit=container["resources"]["limits"]["memory"].replace("i", ""),
            mounts=list(self._mounts(name, container, pod["volumes"], identity["fsGroup"])),
            network=self._network.name,
            networking_config={self._network.name: place},
        )

    def _mounts(
        self, pod: str, container: dict[str, Any], volumes: list[dict[str, Any]], group: int
    ) -> Iterator[Mount]:
        kinds = {each["name"]: each for each in volumes}
        for mount in container["volumeMounts"]:
            kind = kinds.get(mount["name"], {})
            if "emptyDir" in kind:
                yield Mount(mount["mountPath"], None, type="tmpfs")
                continue
            volume = f"{self._project}-{mount['name']}-{pod}"
            files: Mapping[str, str] = {}
            if "secret" in kind:
                files = self._secrets[kind["secret"]["secretName"]]
                volume = f"{self._project}-secret-{mount['name']}"
            self._prepare(volume, group, files)
            yield Mount(mount["mountPath"], volume, read_only=mount.get("readOnly", False))

    def _prepare(self, volume: str, group: int, files: Mapping[str, str]) -> None:
        if volume in self._volumes:
            return
        self._volumes.add(volume)
        self._client.volumes.create(volume, labels=self._labels)
        self._client.containers.run(
            self._image,
            ["-c", PREPARE_VOLUME, str(group), json.dumps(dict(files))],
            entrypoint=["python"],
            user="0:0",
            mounts=[Mount("/volume", volume, no_copy=True)],
            network_mode="none",
            remove=True,
        )

    def _variables(self, container: dict[str, Any], pod: str) -> Iterator[tuple[str, str]]:
        for each in container["env"]:
            match each.get("valueFrom"):
                case None:
                    yield each["name"], each["value"]
                case {"secretKeyRef": {"name": secret, "key": key}}:
                    yield each["name"], self._secrets[secret][key]
                case {"fieldRef": {"fieldPath": "metadata.name"}}:
                    yield each["name"], pod
                case unknown:
                    raise AssertionError(f"{each['name']} comes from {unknown}")


def _objects(file: Path, kind: str) -> list[dict[str, Any]]:
    objects = yaml.safe_load_all(file.read_text())
    return [each for each in objects if each["kind"] == kind]
