"""`quorate backup` and `quorate restore`: save all data as a file, and start a cluster from it."""

from __future__ import annotations

from pathlib import Path

import click

from quorate.cluster.host import RealHost
from quorate.cluster.snapshots.restore import Backup, read_backup
from quorate.cluster.snapshots.restore import restore as write_data
from quorate.cluster.state_machine.queries import Count
from quorate.gateway.client.client import Client
from quorate.gateway.schema.timestamps import written
from quorate.node.commands.calls import number_of_tasks, with_client
from quorate.node.commands.options import client_options
from quorate.node.commands.output import as_json


@click.command()
@click.argument("file", type=click.Path(path_type=Path))
@client_options
def backup(*, file: Path, url: str, patience: float, wants_json: bool) -> int:
    """Save a consistent copy of all data as FILE, while the cluster runs.

    The copy contains everything that was acknowledged before the command. If FILE already exists,
    it is replaced only after the new copy is complete and verified.
    """

    async def work(client: Client) -> int:
        size = await client.backup(file)
        answer = {"file": str(file), "bytes": size}
        click.echo(as_json(answer) if wants_json else f"{file}: {size:,} bytes")
        return 0

    return with_client(url, patience, work)


@click.command()
@click.argument("file", type=click.Path(path_type=Path))
@click.option(
    "--data",
    type=click.Path(path_type=Path),
    help="Data directory to create; if it exists, it must be empty.",
)
@click.option("--check", "is_check", is_flag=True, help="Only check that FILE can be restored.")
def restore(*, file: Path, data: Path | None, is_check: bool) -> int:
    """Restore the backup FILE into a data directory, from which a new cluster can start.

    Start one node with this directory, and all other nodes with empty directories.
    """
    if is_check is (data is not None):
        raise click.UsageError("give either --data or --check")
    content = read_backup(file)
    click.echo(f"{file} is complete: {_summary(content)}")
    if data is not None:
        host = RealHost()
        cluster_id = host.token()
        write_data(content, data, cluster_id=cluster_id, wall_ms=host.wall_ms())
        click.echo(
            f"{data} is ready for a node of the new cluster {cluster_id}. Start that node with"
            " this directory, and all other nodes with empty data directories"
        )
    return 0


def _summary(content: Backup) -> str:
    machine = content.machine
    tasks = sum(count for _, count in machine.answer(Count()).by_status)
    made = written(machine.wall_time_ms + machine.calendar_offset_ms)
    return f"{number_of_tasks(tasks)}, last changed {made}"
