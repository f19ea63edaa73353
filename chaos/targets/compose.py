"""Run Quorate's docker-compose.yml as a separate compose project.

This module runs `docker compose` or `docker-compose`, and never calls the Docker engine directly.
"""

from __future__ import annotations

import asyncio
import ipaddress
import json
import os
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from quorate.chaos.lab.setting import USUAL, Setting
from quorate.chaos.targets.target import Unsupported
from quorate.cluster.settings import ELECTION_SECONDS
from quorate.node.local.ports import HOST

SOURCES = Path(__file__).resolve().parents[2]  # Not a clone if Quorate came from a wheel.
FILE = "docker-compose.yml"
NODES_MAX = 5  # The number of nodes in docker-compose.yml.
SPARE_NODES = ("node4", "node5")  # docker-compose.yml gives these nodes no ports or volumes.
RAFT_PORT, HTTP_PORT = 7600, 5000  # The ports inside every container.
UP_SECONDS = 300.0
OUTPUT_CHARACTERS_MAX = 2_000  # An error quotes the end of compose's output.
# The nodes' fixed addresses start at this index in the subnet. The lower addresses are left for
# Docker to assign.
_FIRST_HOST = 9
COMMANDS = (("docker", "compose"), ("docker-compose",))  # The newer program comes first.


class Plan(NamedTuple):
    """The parameters of a project."""

    project: str
    image: str
    ports: Sequence[int]  # The HTTP ports on this host, one for each node.
    raft_subnet: str
    setting: Setting = USUAL  # `setting.nodes` is ignored: there is one node per port.

    @property
    def nodes(self) -> tuple[str, ...]:
        """The id of every node, which is also its service name."""
        return tuple(f"node{number}" for number in range(1, len(self.ports) + 1))


class Compose:
    """One compose project."""

    def __init__(self, plan: Plan, overrides: Path) -> None:
        self._plan = plan
        self._overrides = overrides  # Path of the generated file that overrides docker-compose.yml.
        self._command: Sequence[str] = ()

    async def up(self, *services: str, **scales: int) -> None:
        """Start *services* with their dependencies, or scale the services in *scales*.

        Raises:
            Unsupported: compose is not available or fails; the message has its output.
        """
        if not self._command:
            self._command = await asyncio.to_thread(find_command)
            self._overrides.write_text(json.dumps(overrides(self._plan)))
        scaled = [f"--scale={service}={count}" for service, count in scales.items()]
        # When scaling, leave the dependencies alone. They were started earlier, and any that a
        # fault has killed must stay down.
        options = ["--no-deps", "--no-recreate", *scaled] if scales else []
        await self._run("up", "--detach", *options, *services, *scales)

    def forget(self) -> None:
        """Delete the generated override file. Call this after the project was removed."""
        self._overrides.unlink(missing_ok=True)

    async def _run(self, *arguments: str) -> None:
        clone = find_clone()
        files = ("--file", str(clone / FILE), "--file", str(self._overrides))
        project = ("--project-directory", str(clone), "--project-name", self._plan.project)
        status, output = await _call_async(
            [*self._command, *files, *project, *arguments], environment(self._plan)
        )
        if status:
            raise Unsupported(f"compose {' '.join(arguments)} failed: {output}")


def build(clone: Path, *, tag: str, base_image: str) -> None:
    """Build the image of docker-compose.yml under another *tag*. The call blocks.

    Raises:
        Unsupported: compose is not available or fails; the message has its output.
    """
    # Bugs can be planted only in the sources, so a `.env` file must not ask for compiled modules.
    settings = {"QUORATE_COMPILED": "0", "QUORATE_WHEEL": ""}
    settings |= {"QUORATE_IMAGE": tag, "BASE_IMAGE": base_image}
    options = ("--file", str(clone / FILE), "--project-name", "quorate-chaos")
    process = _call([*find_command(), *options, "build", "node1"], _base_env() | settings)
    if process.returncode:
        raise Unsupported(f"the image cannot be built: {process.stdout[-OUTPUT_CHARACTERS_MAX:]}")


def find_command() -> Sequence[str]:
    """Return the command that runs compose, or raise `Unsupported`. The call blocks."""
    for command in COMMANDS:
        if shutil.which(command[0]) and _call([*command, "version"], os.environ).returncode == 0:
            return command
    raise Unsupported(
        "neither `docker compose` nor `docker-compose` is installed; --target local needs neither"
    )


def find_clone(sources: Path = SOURCES) -> Path:
    """Return the clone that Quorate runs from, or else the clone around the working directory.

    Raises:
        Unsupported: there is neither.
    """
    here = Path.cwd()
    for folder in (sources, here, *here.parents):
        # Other projects have a Compose file too.
        if (folder / FILE).is_file() and (folder / "chaos/targets/compose.py").is_file():
            return folder
    raise Unsupported(
        f"--target docker needs a clone of Quorate's repository, and {here} is not in one;"
        " --target local needs none"
    )


def overrides(plan: Plan) -> dict[str, Any]:
    """Return the contents of a compose file that overrides docker-compose.yml for this project."""
    members = ",".join(f"{node}={node}-raft:{RAFT_PORT}" for node in plan.nodes)
    # Addresses are fixed, so that no other container gets the address of a stopped node.
    addresses = list(ipaddress.ip_network(plan.raft_subnet).hosts())[_FIRST_HOST:]
    nodes: dict[str, dict[str, Any]] = {}
    for node, port, address in zip(plan.nodes, plan.ports, addresses, strict=False):
        raft = {"ipv4_address": str(address), "aliases": [f"{node}-raft"]}
        nodes[node] = {
            "environment": {"QUORATE_ID": node, "QUORATE_CLUSTER": members},
            "networks": {"http": {}, "raft": raft},
        }
        if node in SPARE_NODES:
            nodes[node]["ports"] = [f"{HOST}:{port}:{HTTP_PORT}"]
            nodes[node]["volumes"] = [f"{node}:/data", "secret:/secret:ro"]
        if plan.setting.bug:
            nodes[node]["entrypoint"] = ["python", "-m", *plan.setting.program_of(node)]
    urls = ",".join(f"http://{node}:{HTTP_PORT}" for node in plan.nodes)
    worker = {"command": ["worker", *plan.setting.modules], "environment": {"QUORATE_URL": urls}}
    return {
        "services": nodes | {"worker": worker},
        "volumes": {node: {} for node in nodes},
        # Repeat all settings of the network, because docker-compose does not merge this definition
        # with the one in docker-compose.yml.
        "networks": {
            "raft": {"internal": True, "ipam": {"config": [{"subnet": plan.raft_subnet}]}}
        },
    }


def environment(plan: Plan) -> dict[str, str]:
    """Return the environment in which compose runs the project."""
    ports = {f"QUORATE_PORT{number}": str(port) for number, port in enumerate(plan.ports, start=1)}
    settings = {
        "QUORATE_IMAGE": plan.image,
        "QUORATE_LEASE_SECONDS": f"{plan.setting.lease_seconds:g}",
        "QUORATE_ELECTION_SECONDS": f"{ELECTION_SECONDS * plan.setting.pace:g}",
        "QUORATE_SLOTS": str(plan.setting.slots),
    }
    return _base_env() | ports | settings


def _base_env() -> dict[str, str]:
    """Return the caller's environment without its QUORATE_ and COMPOSE_ variables."""
    return {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("QUORATE_", "COMPOSE_"))
    }


def _call(command: Sequence[str], variables: Mapping[str, str]) -> subprocess.CompletedProcess[str]:
    return subprocess.run(  # noqa: S603 - commands of ours.
        command, env=variables, check=False, text=True, errors="replace",
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    )  # fmt: skip


async def _call_async(command: Sequence[str], environment: Mapping[str, str]) -> tuple[int, str]:
    """Run a command; return its exit status and the end of its output."""
    process = await asyncio.create_subprocess_exec(
        *command,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env=environment,
    )
    try:
        async with asyncio.timeout(UP_SECONDS):
            output, _none = await process.communicate()
    except BaseException as error:
        if process.returncode is None:
            process.kill()
            await process.wait()
        if isinstance(error, TimeoutError):
            what = " ".join(command)
            raise TimeoutError(f"timed out after {UP_SECONDS:g} s: {what}") from None
        raise
    return process.returncode or 0, output.decode(errors="replace")[-OUTPUT_CHARACTERS_MAX:]
