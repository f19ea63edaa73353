"""`quorate cluster roll`: restart or upgrade all nodes, one after the other.

Each node is restarted by a shell command that the operator supplies. This module decides the order,
and continues only when the whole cluster is healthy again. It gets the status of all nodes through
one node, so it needs no network access to the other nodes.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Callable, Sequence
from typing import NamedTuple

import click
from click.core import ParameterSource

from quorate.base.errors import QuorateError
from quorate.cli.commands.calls import with_client
from quorate.cli.commands.options import SECONDS_MAX, Number, client_options
from quorate.cli.commands.output import as_json
from quorate.cli.shell import execute
from quorate.client.client import Client
from quorate.client.failover import Object
from quorate.client.urls import parse_urls, without_password
from quorate.gateway.access.roles import Role
from quorate.node.local.cluster import wait_until
from quorate.runtime.terminal import echo

PLACEHOLDERS = ("{id}", "{host}")
NODES_MIN = 3  # With fewer nodes, no majority is left while one restarts.
LEAD_SECONDS = 30.0  # How long the nodes may take to agree on a new leader.
REPORT_SECONDS = 20.0  # During a longer wait, the command says this often what it waits for.


class Stopped(QuorateError):
    """The rolling restart has stopped. The message says why, and how to continue."""


class MemberStatus(NamedTuple):
    """A cluster member and its view of the cluster. `view` is None if it does not answer."""

    id: str
    host: str
    view: Object | None
    error: str | None


@click.command(short_help="Restart or upgrade all nodes, one after the other.")
@click.argument("node_ids", metavar="[ID]...", nargs=-1)
@click.option(
    "--restart",
    metavar="COMMAND",
    required=True,
    help="Shell command that restarts one node; {id} and {host} are replaced by its id and host.",
)
@click.option(
    "--timeout",
    "timeout_seconds",
    type=Number(1, SECONDS_MAX),
    default=600.0,
    show_default=True,
    help="Seconds that each node may take to restart, and then without progress in catching up.",
)
@click.option("--dry-run", is_flag=True, help="Only print the commands, in their order.")
@client_options
def roll(
    *,
    node_ids: tuple[str, ...],
    restart: str,
    timeout_seconds: float,
    dry_run: bool,
    url: str,
    patience: float,
    wants_json: bool,
) -> int:
    """Restart all nodes, or those with the given IDs, one after the other.

    After each restart, the command waits until all nodes are up to date. The leader goes last,
    and hands over leadership before it restarts. If anything fails, the command stops and prints
    how to continue.
    """
    if not any(place in restart for place in PLACEHOLDERS):
        raise click.UsageError("--restart must contain {id} or {host}, to tell the nodes apart")
    options = _typed_options(
        url=("--url", ",".join(map(without_password, parse_urls(url)))),
        patience=("--patience", f"{patience:g}"),
        timeout_seconds=("--timeout", f"{timeout_seconds:g}"),
        wants_json=("--json",),
    )

    async def work(client: Client) -> int:
        rolling = RollingRestart(
            client, restart, options=options, timeout_seconds=timeout_seconds, wants_json=wants_json
        )
        await rolling.run(node_ids, is_dry=dry_run)
        return 0

    return with_client(url, patience, work)


def _typed_options(**words: Sequence[str]) -> list[str]:
    """Return the *words* of each parameter that was given on the command line."""
    source_of = click.get_current_context().get_parameter_source
    given = [name for name in words if source_of(name) is ParameterSource.COMMANDLINE]
    return [word for name in given for word in words[name]]


class RollingRestart:
    """One rolling restart. If it stops, it prints a command with *options* that continues it."""

    def __init__(
        self,
        client: Client,
        restart: str,
        *,
        options: Sequence[str],
        timeout_seconds: float,
        wants_json: bool,
    ) -> None:
        self._client = client
        self._restart = restart
        self._options = options
        self._timeout_seconds = timeout_seconds
        self._wants_json = wants_json

    async def run(self, node_ids: Sequence[str], *, is_dry: bool) -> None:
        """Restart the nodes with these ids, or all.

        Raises:
            Stopped: something went wrong; no further node was restarted.
            QuorateError: the cluster could not be asked. No node was restarted.
        """
        await self._check_role()
        nodes = await self._nodes()
        _check(nodes, node_ids)
        leader = _leader_of(nodes)
        chosen = [node for node in nodes if not node_ids or node.id in node_ids]
        remaining = sorted(chosen, key=lambda node: (node.id == leader, node.id))
        if is_dry:
            for node in remaining:
                command = self._command(node)
                self._log(f"{node.id} would be restarted by: {command}", node, "planned", command)
            return
        while remaining:
            try:
                await self._restart_node(remaining[0])
            except (QuorateError, TimeoutError) as error:
                raise self._stop_error(remaining, error) from None
            del remaining[0]
        if not self._wants_json and (await self._client.cluster())["upgrade_pending"]:
            echo("`quorate cluster upgrade` enables the features of the new version")

    async def _check_role(self) -> None:
        """Before any restart, check that the access token is allowed to transfer leadership."""
        access = await self._client.call("access")
        if Role.ADMIN not in access["roles"]:
            raise Stopped(
                f"nothing was restarted, because the token {access['name']} does not have the role"
                f" {Role.ADMIN}, which is needed to transfer leadership"
            )

    async def _restart_node(self, node: MemberStatus) -> None:
        """Restart *node*, and wait until the cluster is healthy again."""
        clock = asyncio.get_running_loop()
        await self._wait("the cluster to be healthy", lambda _: None, seconds=LEAD_SECONDS)
        if _leader_of(await self._nodes()) == node.id:
            await self._client.call("change_leader", {})
            await self._wait(
                "a new leader",
                lambda nodes: f"{node.id} still leads" if _leader_of(nodes) == node.id else None,
                seconds=LEAD_SECONDS,
            )
            self._log(f"{node.id} has handed over its leadership", node, "handed_over")
        command, began = self._command(node), clock.time()
        self._log(f"restarting {node.id} with: {command}", node, "restarting", command)
        await execute(command, timeout_seconds=self._timeout_seconds)

        def not_restarted(nodes: Sequence[MemberStatus]) -> str | None:
            view = next(other.view for other in nodes if other.id == node.id)
            is_old = view is not None and view["uptime_seconds"] > clock.time() - began
            return f"{node.id} was not restarted by the --restart command" if is_old else None

        seconds_left = max(1, round(began + self._timeout_seconds - clock.time()))
        await self._wait(f"{node.id} to be up to date", not_restarted, seconds=seconds_left)
        seconds = clock.time() - began
        self._log(f"{node.id} is up to date after {seconds:.1f} s", node, "ready")

    async def _wait(
        self,
        what: str,
        problem_of: Callable[[Sequence[MemberStatus]], str | None],
        *,
        seconds: float,
    ) -> None:
        """Wait until the cluster is healthy and *problem_of* finds no problem either.

        All nodes must have applied what was committed when the wait began. The time starts again
        if a lagging node has made progress.

        Raises:
            TimeoutError: this took too long. The message says what the problem is.
        """
        problem: str | None = None
        committed = 0
        behind: dict[str, tuple[int, int]] = {}  # The applied index and disk use of lagging nodes.
        has_moved = False
        clock = asyncio.get_running_loop()
        reported_at = clock.time()

        async def is_healthy() -> bool:
            nonlocal problem, committed, has_moved, reported_at
            try:
                nodes = await self._nodes()
            except QuorateError as error:
                problem = str(error)
                return False
            committed = committed or max(node.view["commit_index"] for node in nodes if node.view)
            for node_id, progress in _lagging_progress(nodes, committed).items():
                has_moved |= progress > behind.setdefault(node_id, progress)
                behind[node_id] = max(behind[node_id], progress)
            problem = _problem(nodes, committed) or problem_of(nodes)
            if problem is not None and clock.time() >= reported_at + REPORT_SECONDS:
                reported_at = clock.time()
                echo(f"waiting for {what}: {problem}. The node's log may say why", err=True)
            return problem is None

        while True:
            has_moved = False
            try:
                await wait_until(is_healthy, what=what, timeout_seconds=seconds)
            except TimeoutError as error:
                if not has_moved:
                    raise TimeoutError(f"{error} ({problem})") from None
                echo(f"{problem}; still waiting, because it makes progress", err=True)
            else:
                return

    async def _nodes(self) -> list[MemberStatus]:
        """All members, each with its own view."""
        members = (await self._client.cluster())["members"]
        hosts = {member["id"]: member["raft"].rpartition(":")[0].strip("[]") for member in members}
        return [
            MemberStatus(node["id"], hosts.get(node["id"], ""), node["cluster"], node["error"])
            for node in (await self._client.call("nodes"))["nodes"]
        ]

    def _command(self, node: MemberStatus) -> str:
        command = self._restart.replace("{id}", shlex.quote(node.id))
        return command.replace("{host}", shlex.quote(node.host))

    def _stop_error(self, remaining: Sequence[MemberStatus], error: Exception) -> Stopped:
        words = (*self._options, "--restart", self._restart, *(node.id for node in remaining))
        command = f"quorate cluster roll {shlex.join(words)}"
        return Stopped(
            f"stopped at {remaining[0].id}: {error}. Solve this, then continue with: {command}"
        )

    def _log(self, text: str, node: MemberStatus, event: str, command: str | None = None) -> None:
        fields = {"node": node.id, "event": event, "command": command}
        echo(as_json(fields) if self._wants_json else text)


def _check(nodes: Sequence[MemberStatus], node_ids: Sequence[str]) -> None:
    """Raise `Stopped` if an id is unknown, or if the cluster would not survive a node's restart."""
    known = [node.id for node in nodes]
    for node_id in node_ids:
        if node_id not in known:
            raise Stopped(f"{node_id} is not a member; the members are {', '.join(known)}")
    if len(nodes) < NODES_MIN:
        raise Stopped(
            f"the cluster has {len(nodes)} of the {NODES_MIN} nodes that it needs to continue"
            " while one restarts"
        )
    problem = _problem(nodes, 0)
    if problem is not None:
        raise Stopped(f"nothing was restarted, because the cluster is not healthy: {problem}")


def _problem(nodes: Sequence[MemberStatus], committed: int) -> str | None:
    """Return the reason why the next node cannot be restarted yet, or None."""
    for node in nodes:
        if node.view is None:
            return f"{node.id}: {node.error}"
        if trouble := node.view["trouble"]:
            return f"{node.id} has {trouble['message']}"
        if not node.view["quorum"]:
            return f"{node.id} sees no quorum"
        if node.view["applied_index"] < committed:
            return f"{node.id} is catching up"
    leaders = {node.view["leader"] for node in nodes if node.view}
    return None if len(leaders) == 1 else "the nodes do not agree on a leader"


def _lagging_progress(nodes: Sequence[MemberStatus], committed: int) -> dict[str, tuple[int, int]]:
    """The progress of each lagging node. While a node copies bodies, only its disk use grows."""
    return {
        node.id: (node.view["applied_index"], node.view["disk_bytes"])
        for node in nodes
        if node.view and node.view["applied_index"] < committed
    }


def _leader_of(nodes: Sequence[MemberStatus]) -> str | None:
    return next((node.view["leader"] for node in nodes if node.view), None)
