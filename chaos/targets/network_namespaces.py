"""The network namespace of a node's container, and the programs that change it.

If this process is root on the engine's host, it runs iptables and tc on that host through nsenter.
Otherwise it runs them in a helper container that shares the namespace, and whose image must contain
both programs. Calls block.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path

from quorate.base.errors import QuorateError
from quorate.chaos.targets import packets
from quorate.chaos.targets.engine import Engine
from quorate.chaos.targets.target import Condition, KernelUnsupported, Unsupported

IMAGE_VARIABLE = "QUORATE_CHAOS_NETWORK_IMAGE"
TIMEOUT = "30"  # The time limit for a program, in seconds.
_JUMP = f"INPUT --jump {packets.CHAIN}"
# These commands run as one shell script, so that all links are cut at nearly the same time.
_INSTALL_RULES = f"""iptables-restore --wait --noflush || exit
iptables --wait --check {_JUMP} 2> /dev/null || iptables --wait --insert {_JUMP}"""
_REMOVE_RULES = f"""iptables --wait --delete {_JUMP}
iptables --wait --flush {packets.CHAIN}
iptables --wait --delete-chain {packets.CHAIN}"""

RunCommand = Callable[[Sequence[str], str], str]  # (command, input) -> output


class Failed(QuorateError):
    """A program in the namespace failed. The message is the program's output."""


class Interfaces:
    """The network interfaces of one container."""

    def __init__(self, run: RunCommand) -> None:
        self._run = run

    def stop(self, sources: Mapping[str, Condition], *, one_way: Collection[str] = ()) -> None:
        """Drop or reject packets from each address in *sources*, according to its `Condition`.

        Packets from other addresses are accepted. So are TCP acknowledgements from the addresses in
        *one_way*; see `packets.rules`.
        """
        self._run(["sh", "-c", _INSTALL_RULES], packets.rules(sources, one_way=one_way))

    def queue(self, address: str, targets: Mapping[str, Condition]) -> None:
        """Delay or throttle packets to *targets*, on the interface whose own IP is *address*.

        Raises:
            Unsupported: the kernel cannot delay or throttle packets.
        """
        interface = self._interface(address)
        self._run(["sh", "-c", f"{_unqueue(interface)}; true"], "")
        if not targets:
            return
        try:
            self._run(["tc", "-batch", "-"], packets.queues(interface, targets))
        except Failed as error:
            self._run(["sh", "-c", f"{_unqueue(interface)}; true"], "")
            raise _explain_tc_error(str(error)) from None

    def take_stopped(self) -> int:
        """Return how many packets were dropped or reset since the last call."""
        listing = ["iptables", "--wait", "--list", packets.CHAIN, "-n", "-v", "-x", "--zero"]
        try:
            return packets.packets_stopped(self._run(listing, ""))
        except Failed:
            return 0  # The chain does not exist: a restart of the container removes it.

    def queued(self, address: str) -> int:
        """Return how many packets passed the queues of the interface that has *address*."""
        try:
            output = self._run(["tc", "-s", "class", "show", "dev", self._interface(address)], "")
        except Failed:
            return 0
        return packets.packets_queued(output)

    def mend(self) -> None:
        """Remove all rules and queues. Does nothing if there are none."""
        unqueued = map(_unqueue, self._interfaces().values())
        self._run(["sh", "-c", "\n".join([_REMOVE_RULES, *unqueued, "true"])], "")

    def _interface(self, address: str) -> str:
        interface = self._interfaces().get(address)
        if interface is None:
            raise Failed(f"no interface has {address}")
        return interface

    def _interfaces(self) -> dict[str, str]:
        """Return the interfaces by their IPv4 address."""
        rows = (row.split() for row in self._run(["ip", "-o", "-4", "address"], "").splitlines())
        # A row looks like `2: eth0 inet 10.0.0.5/24 …`.
        return {row[3].split("/")[0]: row[1] for row in rows if row[1] != "lo"}


def interfaces_of(engine: Engine, container: str, *, is_host: bool | None = None) -> Interfaces:
    """Return the interfaces of a running container.

    *is_host* says whether to use nsenter on the host; by default it is used if possible.

    Raises:
        Unsupported: neither nsenter nor a helper container can be used. The message says what is
            missing.
    """
    pid = engine.state(container).pid
    if is_host or (is_host is None and _is_host_of(container, pid)):
        return Interfaces(_host_runner(pid))
    image = os.environ.get(IMAGE_VARIABLE)
    if not image:
        raise Unsupported(
            "link faults between containers need iptables and tc: run as root on the engine's host"
            f" with both installed, or set {IMAGE_VARIABLE} to an image that has them;"
            " `disconnect` and --target local need neither"
        )
    return Interfaces(_container_runner(engine, container, image))


def _unqueue(interface: str) -> str:
    return f"tc qdisc del dev {interface} root"


def _is_host_of(container: str, pid: int) -> bool:
    """Whether this process can enter the container's namespace, as root on the same host."""
    if os.geteuid() != 0 or not all(map(shutil.which, ("nsenter", "iptables", "tc", "ip"))):
        return False
    try:
        return container in Path(f"/proc/{pid}/cgroup").read_text()
    except OSError:
        return False


def _host_runner(pid: int) -> RunCommand:
    def run(command: Sequence[str], stdin: str) -> str:
        process = subprocess.run(  # noqa: S603 - commands of ours.
            ["timeout", TIMEOUT, "nsenter", "--target", str(pid), "--net", *command],  # noqa: S607 - the path differs between hosts.
            input=stdin, capture_output=True, text=True, check=False,
        )  # fmt: skip
        if process.returncode:
            raise Failed(process.stderr)
        return process.stdout

    return run


def _container_runner(engine: Engine, container: str, image: str) -> RunCommand:
    def run(command: Sequence[str], stdin: str) -> str:
        # Pass the input in an environment variable, because writing to the container's stdin would
        # need a second connection to the Docker engine.
        script = 'printf %s "$TOLD" | "$@"'
        status, output = engine.run_beside(
            image,
            ["sh", "-c", script, "sh", *command],
            container=container,
            environment={"TOLD": stdin},
            network_mode=f"container:{container}",
            cap_add=["NET_ADMIN"],
            user="0",
        )
        if status == 127:  # The shell's status for an unknown command.
            raise Unsupported(f"the image {image} has no {command[0]}")
        if status:
            raise Failed(output)
        return output

    return run


def _explain_tc_error(error: str) -> Unsupported:
    if "netem" in error or "qdisc kind is unknown" in error:
        return KernelUnsupported(
            "this kernel has no netem, which is needed to delay packets between containers: load"
            " sch_netem; `throttle`, `lose` and --target local do not need it"
        )
    return Unsupported(f"tc failed: {error.strip()}")
