"""The Docker engine, through its SDK: finds containers by their labels and acts on them.

Only this file imports the SDK, and only when an engine is needed. Calls block.
"""

from __future__ import annotations

import contextlib
import gc
import hashlib
import os
import subprocess
import warnings
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from quorate.base.errors import QuorateError, how_to_install
from quorate.chaos.targets import compose
from quorate.chaos.targets.target import Unsupported

PROJECT, SERVICE, NUMBER = (
    f"com.docker.compose.{name}" for name in ("project", "service", "container-number")
)
BASE_IMAGE, LOCAL_BASE_IMAGE = "python:3.15-slim", "quorate-base:local"
RESPONSE_SECONDS = 60
PAUSE_ATTEMPTS = 5  # How many times to try to pause a container.
# How many times to try to remove a project. Its containers, networks and volumes may briefly still
# be in use.
REMOVAL_ATTEMPTS = 10
ERROR_CHARACTERS_MAX = 200  # How much of an error of the SDK a message quotes.
LOCAL_HINT = "--target local needs no Docker"


class State(NamedTuple):
    """The state of a container."""

    is_running: bool  # Also true while the container waits for its automatic restart.
    is_restarting: bool  # The process ended by itself; the restart policy will start it again.
    is_paused: bool
    health: str  # Empty if the container has no health check.
    pid: int  # The process id on the engine's host.
    started: str
    addresses: Mapping[str, str]  # The container's address in each network.
    aliases: Mapping[str, Sequence[str]]


class Refused(QuorateError):
    """The engine refused a request or did not answer in time. The message is the engine's."""


class Engine:
    """A connection to a Docker engine. Raises `Refused` if a request fails."""

    def __init__(self, client: Any) -> None:
        self._client = client
        self._refusals = (_docker().errors.APIError, OSError)
        self._api = _Api(client.api, self._refusals)

    @classmethod
    def connect(cls) -> Engine:
        """Connect to the engine that DOCKER_HOST names, or to the local one.

        Raises:
            Unsupported: no engine answers, or the SDK is not installed.
        """
        docker = _docker()
        client, reason = None, ""
        with warnings.catch_warnings():
            # The SDK does not close a socket that failed to connect.
            warnings.simplefilter("ignore", ResourceWarning)
            try:
                client = docker.from_env(timeout=RESPONSE_SECONDS)
            except docker.errors.DockerException as error:
                reason = _first_line(error)
            gc.collect()  # Collect that socket now, while its warning is ignored.
        if client is None:
            raise Unsupported(f"no Docker engine answers ({reason}): start one; {LOCAL_HINT}")
        return cls(client)

    # Projects.

    def containers(self, project: str) -> dict[tuple[str, int], str]:
        """Return the ids of a project's containers, running or not, by service and number."""
        labels = [f"{PROJECT}={project}", SERVICE]
        found = self._api.containers(all=True, filters={"label": labels})
        return {
            (container["Labels"][SERVICE], int(container["Labels"].get(NUMBER, 1))): container["Id"]
            for container in found
        }

    def remove_project(self, project: str) -> list[str]:
        """Remove every container, network and volume that has the project's label.

        Returns:
            The names of what was removed.

        Raises:
            Refused: something could not be removed; the message names it.
        """
        removed: dict[str, None] = {}
        for _ in range(REMOVAL_ATTEMPTS):
            left = self._remove_what_is_left(project)
            if not left:
                return [*removed]
            removed |= dict.fromkeys(left)
        raise Refused(f"the engine did not remove {', '.join(left)}")

    def _remove_what_is_left(self, project: str) -> list[str]:
        """Try once to remove all objects of a project. Return the objects that were found."""
        ours = {"label": f"{PROJECT}={project}"}
        names = []
        for container in self._client.containers.list(all=True, filters=ours, ignore_removed=True):
            names.append(container.name)
            self._try_removal(container.remove, force=True, v=True)
        for network in self._client.networks.list(filters=ours):
            names.append(network.name)
            self._try_removal(network.remove)
        for volume in self._client.volumes.list(filters=ours):
            names.append(volume.name)
            self._try_removal(volume.remove, force=True)
        return names

    # Containers.

    def state(self, container: str) -> State:
        """Return the current state of a container."""
        details = self._api.inspect_container(container)
        state, networks = details["State"], details["NetworkSettings"]["Networks"]
        return State(
            is_running=state["Running"],
            is_restarting=state["Restarting"],
            is_paused=state["Paused"],
            health=state.get("Health", {}).get("Status", ""),
            pid=state["Pid"],
            started=state["StartedAt"],
            addresses={name: network["IPAddress"] for name, network in networks.items()},
            aliases={name: network["Aliases"] or () for name, network in networks.items()},
        )

    def kill(self, container: str) -> None:
        """Send SIGKILL and wait until the container exits. Does nothing if the container has ended.

        The engine applies the restart policy only to processes that die by themselves, so it does
        not restart a killed container.
        """
        self._signal_and_wait(container, lambda: self._api.kill(container, "SIGKILL"))

    def end(self, container: str, *, timeout_seconds: int) -> None:
        """Send SIGTERM, and SIGKILL after the timeout."""
        self._signal_and_wait(container, lambda: self._api.stop(container, timeout=timeout_seconds))

    def start(self, container: str) -> None:
        """Start a stopped container. Does nothing if it is running."""
        self._api.start(container)

    def restart(self, container: str, *, timeout_seconds: int) -> None:
        """Send SIGTERM, SIGKILL after the timeout, and start the container again."""
        self._api.restart(container, timeout=timeout_seconds)

    def pause(self, container: str) -> None:
        """Freeze the container's processes. Retry, since freezing can fail during disk I/O."""
        for tries_left in reversed(range(PAUSE_ATTEMPTS)):
            try:
                self._api.pause(container)
            except Refused:
                if not tries_left:
                    raise
            else:
                return

    def unpause(self, container: str) -> None:
        """Let the container's processes continue. Does nothing if it is not paused."""
        if self.state(container).is_paused:
            self._api.unpause(container)

    def logs(self, container: str, *, tail: int = 20) -> str:
        """Return the last lines of the container's log."""
        output: bytes = self._api.logs(container, tail=tail)
        return output.decode(errors="replace")

    # Networks.

    def subnets(self) -> set[str]:
        """Return the subnets of all the engine's networks."""
        return {
            pool["Subnet"]
            for network in self._client.networks.list()
            for pool in (network.attrs["IPAM"]["Config"] or ())
        }

    def addresses(self, network: str) -> set[str]:
        """Return the addresses in use on a network."""
        containers = self._api.inspect_network(network)["Containers"].values()
        return {container["IPv4Address"].split("/")[0] for container in containers}

    def unplug(self, container: str, network: str) -> None:
        """Disconnect the container. It loses its interface, address and name in the network."""
        self._api.disconnect_container_from_network(container, network)

    def plug(self, container: str, network: str, *, address: str, aliases: Sequence[str]) -> None:
        """Connect the container to the network again."""
        self._api.connect_container_to_network(
            container, network, ipv4_address=address, aliases=list(aliases)
        )

    # Helper containers.

    def run_beside(
        self, image: str, command: Sequence[str], *, container: str, **options: Any
    ) -> tuple[int, str]:
        """Run a program in a new container that shares resources with *container*.

        *options* are passed to the SDK and say what is shared. Returns exit status and output.

        Raises:
            Unsupported: the image does not have the program.
        """
        program, *arguments = command
        labels = self._api.inspect_container(container)["Config"]["Labels"]
        helper = self._client.containers.create(
            image,
            arguments,
            entrypoint=[program],
            labels={PROJECT: labels.get(PROJECT, "")},
            **options,
        )
        try:
            try:
                helper.start()
            except self._refusals as error:
                raise Unsupported(f"{image} has no {program}: {_first_line(error)}") from None
            status = helper.wait(timeout=RESPONSE_SECONDS)["StatusCode"]
            return status, helper.logs().decode(errors="replace")
        finally:
            self._try_removal(helper.remove, force=True)

    # Images.

    def image_of(self, sources: Path) -> str:
        """Return the name of an image that Compose has built from *sources*.

        After `docker compose up`, all its layers are in the cache, unless files have changed.
        If QUORATE_IMAGE is set, that image is used as it is.

        Raises:
            Unsupported: the image cannot be built; the message says why.
        """
        configured = os.environ.get("QUORATE_IMAGE")
        if configured:
            return configured
        # Use a separate tag, because the image of `docker compose up` may be compiled or in use.
        tag = f"quorate:chaos-{hashlib.sha256(str(sources).encode()).hexdigest()[:8]}"
        former = self._api.images(tag, quiet=True)
        compose.build(sources, tag=tag, base_image=self.base_image(sources))
        # If the build has moved the tag to a new image, remove the former one.
        untagged = self._api.images(quiet=True, filters={"dangling": True})
        for image in {*former} & {*untagged}:
            self._try_removal(self._client.images.remove, image)
        return tag

    def base_image(self, sources: Path) -> str:
        """Return the base image: $BASE_IMAGE if it is set, or else that of docker-compose.yml.

        If the default cannot be pulled, build an image with the host's Python.
        """
        configured = os.environ.get("BASE_IMAGE")
        if configured:
            return configured
        docker = _docker()
        for name in (BASE_IMAGE, LOCAL_BASE_IMAGE):
            with contextlib.suppress(docker.errors.ImageNotFound):
                self._client.images.get(name)
                return name
        with contextlib.suppress(docker.errors.APIError):
            self._client.images.pull(BASE_IMAGE)
            return BASE_IMAGE
        process = subprocess.run(  # noqa: S603 - a program of ours.
            [sources / "scripts" / "base-image", LOCAL_BASE_IMAGE],
            capture_output=True, text=True, check=False,
        )  # fmt: skip
        if process.returncode:
            raise Unsupported(
                f"{BASE_IMAGE} cannot be pulled, and scripts/base-image failed: {process.stderr}"
            )
        return LOCAL_BASE_IMAGE

    def _signal_and_wait(self, container: str, signal: Any) -> None:
        if not self.state(container).is_running:
            return
        with contextlib.suppress(Refused):  # The container may have ended meanwhile.
            signal()
        self._api.wait(container, timeout=RESPONSE_SECONDS)

    def _try_removal(self, removal: Any, *arguments: Any, **options: Any) -> None:
        """Try a removal and ignore a refusal: the object may be gone already, or still in use."""
        with contextlib.suppress(*self._refusals):
            removal(*arguments, **options)


class _Api:
    """Wraps the SDK's low-level API so that a failed call raises `Refused`."""

    def __init__(self, api: Any, refusals: tuple[type[Exception], ...]) -> None:
        self._api = api
        self._refusals = refusals

    def __getattr__(self, name: str) -> Any:
        call = getattr(self._api, name)

        def checked_call(*arguments: Any, **options: Any) -> Any:
            try:
                return call(*arguments, **options)
            except self._refusals as error:
                raise Refused(f"{name}: {_first_line(error)}") from error

        return checked_call


def _docker() -> Any:
    try:
        import docker  # noqa: PLC0415 - optional; the local target does not need it.
    except ImportError:
        raise Unsupported(
            f"the Docker SDK is not installed: {how_to_install('chaos')}; {LOCAL_HINT}"
        ) from None
    return docker


def _first_line(error: Exception) -> str:
    lines = str(error).splitlines()
    line = lines[0] if lines else type(error).__name__
    return line[:ERROR_CHARACTERS_MAX]
