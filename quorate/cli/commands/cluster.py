"""`quorate cluster`: show the nodes, and change the membership or the leader."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from pathlib import Path

import click

from quorate.base.errors import NoQuorum, QuorateError
from quorate.base.lineage import describe_old, describe_other
from quorate.cli.commands.calls import ListGroup, client_command, defer_to_subcommand, with_client
from quorate.cli.commands.options import DIRECTORY, client_options
from quorate.cli.commands.output import Row, as_json, print_object, print_table
from quorate.cli.commands.roll import roll
from quorate.cli.doctor.progress import progress
from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from quorate.client.failover import Object
from quorate.cluster.agreement.trouble import MANUAL
from quorate.cluster.raft import retirement
from quorate.cluster.raft.membership import LOST_MAJORITY, majority_is_lost
from quorate.node.local.cluster import wait_until
from quorate.protocol import types
from quorate.runtime.terminal import echo

ADD_SECONDS = 60.0  # How long each request waits for a new node to catch up.
PROGRESS_SECONDS = 5.0  # The interval between two progress lines of `add`.
LEAD_SECONDS = 10.0  # How long the contacted node may take to learn of the new leader.


@click.group("cluster", cls=ListGroup)
@client_options
@click.pass_context
def cluster(context: click.Context, *, url: str, patience: float, wants_json: bool) -> int:
    """Show the cluster as one node sees it, and what is wrong with any node.

    The exit status is 1 if that node sees no quorum, or if any node has halted or diverged.
    """
    if defer_to_subcommand(context, url=url, patience=patience, wants_json=wants_json):
        return 0

    async def work(client: Client) -> int:
        view = await client.cluster()
        _show(view, wants_json=wants_json)
        nodes = (await client.call("nodes"))["nodes"]
        views = [node["cluster"] for node in nodes if node["cluster"]]
        exceptions = dict.fromkeys(map(_exception_lines, views))  # Without duplicates.
        for lines in (*exceptions, *map(_findings, views)):
            for line in lines:
                echo(line, err=wants_json)
        for node_view in views:
            if so_far := progress(node_view, views):
                echo(f"{node_view['node_id']} is catching up, and {so_far}", err=wants_json)
        has_trouble = any(node_view["trouble"] for node_view in views)
        return 0 if view["quorum"] and not has_trouble else 1

    return with_client(url, patience, work)


@cluster.command(short_help="Add a running node to the cluster.")
@click.argument("node_id", metavar="ID")
@click.argument("raft", metavar="ADDRESS")
@client_command
async def add(client: Client, *, node_id: str, raft: str, wants_json: bool) -> int:
    """Add the node with this ID and this Raft ADDRESS (host:port) to the cluster.

    Start the new node first, with a --cluster option that lists all members and the new node. The
    node becomes a member once it has caught up. The command shows its progress, and waits for as
    long as there is any.
    """
    showing = asyncio.create_task(_show_progress(client, node_id))
    try:
        await _add(client, node_id, raft)
    finally:
        showing.cancel()
        await asyncio.wait([showing])
    return await _print_change(client, f"{node_id} is a member", wants_json=wants_json)


@cluster.command()
@click.argument("node_id", metavar="ID")
@client_command
async def remove(client: Client, *, node_id: str, wants_json: bool) -> int:
    """Remove the node with this ID from the cluster. Stop its process afterwards."""
    was_member = any(member["id"] == node_id for member in (await client.cluster())["members"])
    try:
        await client.call("remove_member", {"id": node_id})
    except RequestRefused as error:
        # If the node was a member before this command and is now unknown, an earlier attempt
        # removed it and only the response was lost.
        if error.code != "member_unknown" or not was_member:
            raise
    return await _print_change(client, f"{node_id} is no longer a member", wants_json=wants_json)


@cluster.command(short_help="Change the leader.")
@click.argument("node_id", metavar="[ID]", required=False)
@client_command
async def lead(client: Client, *, node_id: str | None, wants_json: bool) -> int:
    """Make the node with this ID the leader. By default, choose the most up-to-date follower."""
    before = (await client.cluster())["leader"]
    await client.call("change_leader", {} if node_id is None else {"to": node_id})

    async def changed_view() -> types.Cluster | None:
        view = await client.cluster()
        leader = view["leader"]
        is_new = leader is not None and (leader == node_id or leader != before)
        return view if is_new else None

    try:
        view = await wait_until(changed_view, what="a new leader", timeout_seconds=LEAD_SECONDS)
    except TimeoutError as error:
        raise NoQuorum(str(error)) from None
    if wants_json:
        _show(view, wants_json=True)
    else:
        echo(f"{view['leader']} is the leader")
    priorities = {member["id"]: member["priority"] or 0 for member in view["members"]}
    preferred = max(priorities, key=priorities.__getitem__)
    if priorities[preferred] > priorities.get(view["leader"] or "", 0):
        echo(f"{preferred} has a higher priority, and will take over again", err=True)
    return 0


@cluster.command(short_help="Enable a new version's features once all nodes run it.")
@client_command
async def upgrade(client: Client, *, wants_json: bool) -> int:
    """Enable the features of a new version once all nodes run it. This cannot be undone.

    The cluster also does this by itself after all nodes have run the new version for an hour.
    """
    await client.call("upgrade_cluster", {})
    return await _print_change(client, "the cluster is upgraded", wants_json=wants_json)


@cluster.command("continue-without", short_help="Stop waiting for a member that is gone for good.")
@click.argument("node_id", metavar="ID")
@client_command
async def continue_without(client: Client, *, node_id: str, wants_json: bool) -> int:
    """Let nodes whose disks were restored from older copies vote without the member ID.

    Such a node waits for every other member, because any of them may have the only copy of some
    tasks. Those tasks are lost if you run this command. If the member returns later, it saves them.
    """
    members = (await client.cluster())["members"]
    waiting = [member["id"] for member in members if node_id in member["waits_for"]]
    await client.call("continue_without", {"id": node_id})
    message = f"no node waits for {node_id}"
    if waiting:
        nodes = ", ".join(waiting)
        message = f"{nodes} stopped waiting for {node_id}. Tasks that only it has are lost"
    return await _print_change(client, message, wants_json=wants_json)


@cluster.command(short_help="Let a retired node serve again, if the restore was a mistake.")
@click.option("--data", type=DIRECTORY, required=True, help="The stopped node's data directory.")
def reinstate(*, data: Path) -> int:
    """Let a node serve again that has stopped because a restore replaced its cluster.

    Use it only if that restore was a mistake, and stop all nodes of the restored cluster first.
    Otherwise both clusters run the same tasks. The command contacts no node.
    """
    successors = ", ".join(retirement.reinstate(data))
    echo(
        f"{data} can serve again, and ignores the cluster {successors}. Restart all clients,"
        " workers and gateways that have met that cluster"
    )
    return 0


cluster.add_command(roll)


async def _add(client: Client, node_id: str, raft: str) -> None:
    """Add the node. Repeat the request while the leader is still copying data to the node."""
    clock = asyncio.get_running_loop()
    while True:
        began = clock.time()
        try:
            await client.call("add_member", {"id": node_id, "raft": raft}, wait=ADD_SECONDS)
        except RequestRefused as error:
            # An immediate refusal has another cause, such as a second request for the same node.
            has_waited = clock.time() - began > ADD_SECONDS / 2
            has_timed_out = error.code == "change_refused" and has_waited
            if not (has_timed_out and await _copying_leader(client, node_id)):
                raise
        else:
            return


async def _show_progress(client: Client, node_id: str) -> None:
    while True:
        await asyncio.sleep(PROGRESS_SECONDS)
        with contextlib.suppress(QuorateError):  # The request to add the node reports failures.
            if view := await _copying_leader(client, node_id):
                echo(_format_progress(view), err=True)


async def _copying_leader(client: Client, node_id: str) -> Object | None:
    """Return the leader's view of the cluster, if the leader is copying data to this node."""
    views = (node["cluster"] for node in (await client.call("nodes"))["nodes"] if node["cluster"])
    return next((view for view in views if (view["joining"] or {}).get("id") == node_id), None)


def _format_progress(view: Row) -> str:
    joining = view["joining"]
    if joining["match_index"]:
        entries = f"{joining['match_index']:,} of {view['commit_index']:,}"
        return f"{joining['id']} has the log up to entry {entries}"
    if not joining["copied_bytes"]:
        return f"{joining['id']} has received nothing yet. Can the leader reach its Raft address?"
    copied, stored = joining["copied_bytes"] / 1e6, view["stored_bytes"] / 1e6
    return f"{joining['id']} has received {copied:,.1f} of about {stored:,.1f} MB"


def _exception_lines(view: Object) -> tuple[str, ...]:
    """The lines about the exception at which a node has halted."""
    trouble = view["trouble"]
    if not trouble or not trouble["traceback"]:
        return ()
    *frames, kind = trouble["traceback"].splitlines()
    return (
        "",
        f"Log entry {trouble['index']} has the commands: {', '.join(trouble['commands'])}",
        *frames,
        *(trouble["error"] or kind).splitlines(),
        *(f"It was working on the {suspect}" for suspect in trouble["suspects"]),
        "",
    )


def _findings(view: Object) -> Iterator[str]:
    """Yield the problems that a node reports about itself in its *view* of the cluster."""
    node = view["node_id"]
    if view["majority_lost"]:
        new_disks = (member["id"] for member in view["members"] if member["new_disk"])
        yield f"{node} reports that {majority_is_lost(new_disks)}. See {LOST_MAJORITY}"
    if view["lost_backups"]:
        yield (
            f"{node} has saved tasks that the cluster has lost. Give the file "
            "lost-….backup in its data directory to `quorate resubmit`, and then remove it"
        )
    if trouble := view["trouble"]:
        yield f"{node} has {trouble['message']}. {MANUAL}"
    elif view["evidence_files"]:
        yield f"{node} was healed after a bug, and has kept the evidence. {MANUAL}"


async def _print_change(client: Client, message: str, *, wants_json: bool) -> int:
    if wants_json:
        _show(await client.cluster(), wants_json=True)
    else:
        echo(message)
    return 0


def _show(view: Row, *, wants_json: bool) -> None:
    if wants_json:
        echo(as_json(view))
        return
    omitted = ("members", "trouble", "joining", "received_bytes", "old_nodes")
    print_object({name: value for name, value in view.items() if name not in omitted})
    quota = ("disk_bytes_max",) if view["disk_bytes_max"] else ()
    priority = ("priority",) if any(member["priority"] for member in view["members"]) else ()
    contact = ("match_index", "last_contact", "round_trip")
    print_table(
        view["members"],
        ("id", "role", *priority, "raft", "http", "reachable", *contact, *quota),
        drop_first=("last_contact", "match_index", *quota, "raft", "http", "round_trip"),
    )
    if view["maintenance"]:
        echo("The cluster is in maintenance mode. To end it, run: quorate maintenance off")
    if view["joining"]:
        echo(_format_progress(view))
    if old := view["old_nodes"]:
        echo(f"Warning: {describe_old(old)}. See {retirement.OLD_NODES}")
    for member in view["members"]:
        if other_cluster := member["other_cluster"]:
            message = describe_other(other_cluster, own_id=view["cluster_id"] or "")
            echo(f"{member['id']} {message}. See {retirement.OLD_NODES}")
        for other in member["waits_for"]:
            echo(
                f"{member['id']} has an older copy of its data, and does not vote until {other} is "
                f"back. If {other} is gone for good, give up the tasks that only it has. To do so, "
                f"run: quorate cluster continue-without {other}"
            )
