"""Hosts like those of `docs/operating/deploy.md`, on which the manual's commands run as written.

Each host is a loopback address with a small file system. Only names are replaced in a command:
paths, addresses and the user. `systemctl`, `ssh` and `sudo` are scripts that act on these hosts.
"""

import asyncio
import os
import re
import signal
import sys

from aiohttp import web

from quorate import Client
from quorate.cluster.errors import QuorateError
from quorate.node.local.child_process import QUORATE, Child
from quorate.node.local.cluster import wait_until
from tests.crash.disks import SmallDisk
from tests.ports import HOST, next_port

DISK_KIBIBYTES = 96 * 1024
SECONDS = 90.0  # For one step, on a busy machine.
FOUNDERS = (1, 2, 3)

_PROGRAMS = {
    "systemctl": 'exec curl -fsS -X POST "$SITE/$SITE_HOST/$1"',
    "ssh": 'export SITE_HOST="${1##*.}"; shift; exec "$@"',
    "sudo": '[ "$1" = -u ] && shift 2; exec "$@"',
    "upgrade-quorate": "systemctl stop quorate-node && systemctl start quorate-node",
    "quorate": f'exec {sys.executable} -P -m quorate "$@"',
}


class Host:
    """One host: its disk, its settings, and its node."""

    def __init__(self, number, folder, members):
        self.number, self.id, self.members = number, f"node{number}", members
        self.address = f"127.0.0.{number}"
        self.http, self.raft = (f"{self.address}:{next_port()}" for _ in range(2))
        self.disk = SmallDisk(folder / self.id, kibibytes=DISK_KIBIBYTES)
        self.data = self.disk.path / "quorate"
        self.log = folder / f"{self.id}.log"
        self.program = QUORATE
        self.node = None

    @property
    def is_running(self):
        return self.node is not None and self.node.is_running

    async def start(self):
        if self.is_running:
            return
        settings = {
            "QUORATE_ID": self.id,
            "QUORATE_CLUSTER": self.members(),
            "QUORATE_HTTP": self.http,
            "QUORATE_DATA": str(self.data),
        }
        ignore = {"on_line": lambda *_: None, "on_exit": lambda *_: None}
        self.node = await Child.start(
            self.id, ["node"], log=self.log, program=self.program, variables=settings, **ignore
        )

    async def stop(self):
        if self.is_running:
            await self.node.stop(timeout_seconds=30)

    async def restart(self):
        await self.stop()
        await self.start()

    async def kill(self):
        if self.is_running:
            await self.node.kill()

    def client(self):
        return Client(f"http://{self.http}", patience_seconds=0)

    async def view(self):
        async with self.client() as client:
            try:
                return await client.cluster()
            except QuorateError:
                return None

    def fill(self, *, leave_bytes=0):
        """Let another program take the free space."""
        free = os.statvfs(self.disk.path)
        with (self.disk.path / "other").open("ab") as file:
            if (size := free.f_bavail * free.f_frsize - leave_bytes) > 0:
                os.posix_fallocate(file.fileno(), file.tell(), size)


class Site:
    """The hosts of one test."""

    def __init__(self, folder):
        self.folder = folder
        self.hosts = {}
        self._port = next_port()
        self._runner = None

    async def open(self):
        programs = self.folder / "bin"
        programs.mkdir()
        for name, text in _PROGRAMS.items():
            (programs / name).write_text(f"#!/bin/sh\n{text}\n")
            (programs / name).chmod(0o755)
        app = web.Application()
        app.router.add_post("/{host}/{verb:start|stop|restart}", self._systemctl)
        self._runner = web.AppRunner(app)
        await self._runner.setup()
        await web.TCPSite(self._runner, HOST, self._port).start()
        for number in FOUNDERS:
            self.add_host(number)
        await self.start_all()

    async def close(self):
        for host in self.hosts.values():
            await host.kill()
            host.disk.unmount()
        await self._runner.cleanup()

    def add_host(self, number):
        self.hosts[number] = Host(number, self.folder, self._members)
        return self.hosts[number]

    @property
    def running(self):
        return [host for host in self.hosts.values() if host.is_running]

    @property
    def urls(self):
        return ",".join(f"http://{self.hosts[number].http}" for number in FOUNDERS)

    def client(self):
        return Client(self.urls, patience_seconds=SECONDS)

    async def start_all(self):
        for host in self.hosts.values():
            await host.start()
        await self.settled()

    async def stop_all(self):
        await asyncio.gather(*(host.stop() for host in self.hosts.values()))

    async def settled(self):
        """Wait until the running nodes have one state, with a quota of each, and return a view."""
        hosts = self.running

        async def common_view():
            for host in hosts:
                assert host.is_running, host.log.read_text()
            views = [await host.view() for host in hosts]
            if not all(view and view["quorum"] for view in views):
                return None
            quotas = [each["disk_bytes_max"] for each in views[0]["members"]]
            return all(quotas) and len({view["state_hash"] for view in views}) == 1 and views[0]

        return await wait_until(common_view, what="the nodes to agree", timeout_seconds=SECONDS)

    async def launch(self, script, *, on=1):
        """Start a script of the manual on a host."""
        variables = {name: value for name, value in os.environ.items() if "QUORATE" not in name}
        variables |= {
            "PATH": f"{self.folder / 'bin'}:{os.environ['PATH']}",
            "QUORATE_URL": self.urls,
            "SITE": f"http://{HOST}:{self._port}",
            "SITE_HOST": str(on),
        }
        return await asyncio.create_subprocess_exec(
            *("bash", "-ec", self._mapped(script, self.hosts[on])),
            cwd=self.folder,
            env=variables,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            start_new_session=True,
        )

    async def run(self, script, *, on=1, seconds=SECONDS):
        """Run a script of the manual, which must succeed, and return its output."""
        process = await self.launch(script, on=on)
        try:
            output, _ = await asyncio.wait_for(process.communicate(), seconds)
        finally:
            await end(process)
        assert process.returncode == 0, f"{script}\n{output.decode()}"
        return output.decode()

    def _mapped(self, script, here):
        names = {
            "/var/lib/": f"{here.disk.path}/",
            "/tmp/": f"{self.folder}/",  # noqa: S108 - It is replaced, not used.
            "/opt/quorate/bin/": "",
            "-o quorate -g quorate": f"-o {os.getuid()} -g {os.getgid()}",
        }
        for number, host in self.hosts.items():
            names |= {f"10.0.0.{number}:5000": host.http, f"10.0.0.{number}:7600": host.raft}
        known = re.compile("|".join(map(re.escape, names)))
        foreign = re.search(r"\d+\.\d+\.\d+\.\d+|(?<![\w/:])/\w+/", known.sub("x", script))
        assert not foreign, f"{foreign[0]} is not a part of the test's site"
        return known.sub(lambda found: names[found[0]], script)

    def _members(self):
        return ",".join(f"{host.id}={host.raft}" for host in self.hosts.values())

    async def _systemctl(self, request):
        await getattr(self.hosts[int(request.match_info["host"])], request.match_info["verb"])()
        return web.Response()


async def end(process, number=signal.SIGKILL):
    """End a script that `launch` has started, with its children."""
    if process.returncode is None:
        os.killpg(process.pid, number)
    await process.communicate()
