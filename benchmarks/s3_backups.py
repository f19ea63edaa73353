"""Measure backups to S3 that are larger than the memory, and cut some of them off.

    python -m benchmarks.s3_backups
    python -m benchmarks.s3_backups --gigabytes 0.2

Three nodes get waiting tasks of 100 KB. A node and `quorate backup` each save an encrypted backup
in SeaweedFS. Further backups are cut off by killing the command, the node and the S3 server. Then a
new node is restored from the first backup, and all data is verified. The run needs nine times the
backlog in free disk space, and Linux. It prints JSON, and its exit status is 0 if all targets are
met.
"""

from __future__ import annotations

import argparse
import asyncio
import sys

import pyrage
import uvloop

from benchmarks.backlog import NODES, RESTORED, TASK_BYTES, Processes, Run, printed, run_phases
from benchmarks.host import free_ports, scratch_directory
from benchmarks.results import Result, Results
from benchmarks.s3_server import BUCKET, PORTS, S3Server
from quorate.node.local.cluster import wait_until

FOLDER = "cluster"
URL = f"s3://{BUCKET}/{FOLDER}"
BY_COMMAND = "by-command.backup.age"


class S3Run(Run):
    """The phases with backups."""

    def __init__(self, processes: Processes, count: int, server: S3Server) -> None:
        super().__init__(processes, count)
        self._server = server
        self._saved: dict[str, int] = {}
        self._backup = ("backup", f"{URL}/{BY_COMMAND}", f"--url=http://{processes.http[NODES[0]]}")
        identity = pyrage.x25519.Identity.generate()
        (processes.data / "key").write_text(str(identity))
        processes.variables = server.variables | {
            "QUORATE_BACKUP_ENCRYPT_TO": str(identity.to_public()),
            "QUORATE_BACKUP_IDENTITY": str(processes.data / "key"),
        }

    async def back_up(self) -> None:
        async with self._timed("backup_by_node_s"):
            await self._restart_with_backups(hours=1)
            await self._until(lambda: self._server.objects(FOLDER))
        async with self._timed("backup_by_command_s"):
            await self._processes.run(*self._backup)
        self._saved = self._server.objects(FOLDER)
        self._note("backup_bytes", Result(value=min(self._saved.values()), details=self._saved))

    async def cut_off(self) -> None:
        processes, server = self._processes, self._server
        await processes.start("backup", *self._backup)
        await self._until_uploading()
        await processes.kill("backup")

        await self._restart_with_backups(hours=0.01)
        await self._until_uploading()
        await self._restart_with_backups(hours=0.01)
        await self._until_uploading()
        server.kill()
        log = processes.data / f"{NODES[-1]}.log"
        # The node tries for two minutes before it gives up.
        await self._until(lambda: "backup failed" in log.read_text())
        await processes.kill(*NODES)
        await asyncio.to_thread(server.start)
        changed = server.objects(FOLDER).items() ^ self._saved.items()
        self._note("backups_changed_by_cuts", Result(value=len(changed), bar=0))

    async def restore(self) -> None:
        processes = self._processes
        (by_node,) = self._saved.keys() - {BY_COMMAND}
        async with self._timed("check_s"):
            await processes.run("restore", "--check", f"{URL}/{BY_COMMAND}")
        async with self._timed("restore_s"):
            data = f"--data={processes.data / RESTORED}"
            await processes.run("restore", f"{URL}/{by_node}", data, "--no-maintenance")
        await processes.start_node(RESTORED, (RESTORED,))
        await self._verify(RESTORED, range(self._count))
        self._note("bodies_wrong", Result(value=self._wrong, bar=0, details={"of": self._count}))

    async def _restart_with_backups(self, *, hours: float) -> None:
        await self._processes.kill(NODES[-1])
        options = (f"--backup-dir={URL}", "--backup-keep=1", f"--backup-hours={hours}")
        await self._processes.start_node(NODES[-1], NODES, *options)

    async def _until_uploading(self) -> None:
        """Wait until a new upload has a part."""
        before = self._server.uploads(FOLDER)
        await self._until(
            lambda: any(
                parts > 0 and name not in before
                for name, parts in self._server.uploads(FOLDER).items()
            )
        )

    @staticmethod
    async def _until(condition) -> None:
        async def holds():
            await asyncio.sleep(0.1)
            return await asyncio.to_thread(condition)

        await wait_until(holds, what="the backup", timeout_seconds=900)


async def measure(gigabytes: float, node_mib: int) -> Results:
    """Run all phases."""
    count = max(1, round(gigabytes * 1e9 / TASK_BYTES))
    async with scratch_directory() as data:
        with S3Server(data / "s3", free_ports(PORTS)) as server:
            processes = Processes(data, backlog_bytes=count * TASK_BYTES, node_mib=node_mib)
            run = S3Run(processes, count, server)
            phases = run.fill, run.back_up, run.cut_off, run.restore
            return await run_phases(processes, run, phases, node_mib)


def main() -> int:
    """Measure, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--gigabytes", type=float, default=2, help="default: %(default)s")
    parser.add_argument(
        "--node-mib", type=int, default=1024, help="each process's RLIMIT_DATA (default: 1024)"
    )
    return printed(uvloop.run(measure(**vars(parser.parse_args()))))


if __name__ == "__main__":
    sys.exit(main())
