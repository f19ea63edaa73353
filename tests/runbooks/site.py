"""Hosts like those of `docs/operating/deploy.md`, on which the manual's commands run as written.

Each host is a loopback address with a small file system. Only names are replaced in a command:
paths, addresses and the user. `systemctl`, `ssh` and `sudo` are scripts that act on these hosts.
"""

import asyncio
import os
import re

from aiohttp import web

from quorate.runtime.child_process import QUORATE, Child
from tests.crash.disks import SmallDisk
from tests.ports import HOST, next_port
from tests.runbooks.installation import Installation, Node

DISK_KIBIBYTES = 96 * 1024
FOUNDERS = (1, 2, 3)
USER = 65534  # `nobody` stands for the user and the group `quorate`.

_AS_USER = f"setpriv --reuid={USER} --regid={USER} --clear-groups"
_PROGRAMS = {
    "systemctl": 'exec curl -fsS -X POST "$SITE/$SITE_HOST/$1"',
    "ssh": 'export SITE_HOST="${1##*.}"; shift; exec "$@"',
    "sudo": f'[ "$1" = -u ] && shift 2 && set -- {_AS_USER} "$@"; exec "$@"',
    "upgrade-quorate": "systemctl stop quorate-node && systemctl start quorate-node",
}


class Host(Node):
    """One host: its disk, its settings, and its node."""

    def __init__(self, number, folder, members):
        self.number, self.id, self.members = number, f"node{number}", members
        self.address = f"127.0.0.{number}"
        super().__init__(f"{self.address}:{next_port()}")
        self.raft = f"{self.address}:{next_port()}"
        self.disk = SmallDisk(folder / self.id, kibibytes=DISK_KIBIBYTES)
        self.data = self.disk.path / "quorate"
        self.log = folder / f"{self.id}.log"
        self.program = QUORATE
        self.etc = folder / f"{self.id}-etc"
        self.settings = {}  # Further variables.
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
            **self.settings,
        }
        ignore = {"on_line": lambda *_: None, "on_exit": lambda *_: None}
        self.node = await Child.start(
            self.id, ["node"], log=self.log, program=self.program, variables=settings, **ignore
        )

    def check_owner(self):
        """The node runs as root here, so check that its real user would own all its data."""
        assert {each.stat().st_uid for each in (self.data, *self.data.rglob("*"))} == {USER}
        assert self.data.stat().st_mode & 0o777 == 0o700

    async def stop(self):
        if self.is_running:
            await self.node.stop(timeout_seconds=30)

    def check_alive(self):
        assert self.is_running, self.log.read_text()

    async def restart(self):
        await self.stop()
        await self.start()

    async def kill(self):
        if self.is_running:
            await self.node.kill()

    def fill(self, *, leave_bytes=0):
        """Let another program take the free space."""
        free = os.statvfs(self.disk.path)
        with (self.disk.path / "other").open("ab") as file:
            if (size := free.f_bavail * free.f_frsize - leave_bytes) > 0:
                os.posix_fallocate(file.fileno(), file.tell(), size)


class Site(Installation):
    """The hosts of one test."""

    def __init__(self, folder):
        super().__init__(folder)
        self.hosts = {}
        self._port = next_port()
        self._runner = None

    async def open(self):
        for name, text in _PROGRAMS.items():
            self.add_program(name, text)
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

    async def start_all(self):
        for host in self.hosts.values():
            await host.start()
        await self.settled()

    async def stop_all(self):
        await asyncio.gather(*(host.stop() for host in self.hosts.values()))

    async def launch(self, script, *, on=1):
        """Start a script of the manual on a host."""
        return await super().launch(
            self._mapped(script, self.hosts[on]),
            QUORATE_URL=self.urls,
            SITE=f"http://{HOST}:{self._port}",
            SITE_HOST=str(on),
        )

    def _mapped(self, script, here):
        names = {
            "/var/lib/": f"{here.disk.path}/",
            "/tmp/": f"{self.folder}/",  # noqa: S108 - It is replaced, not used.
            "/opt/quorate/bin/": "",
            "/etc/quorate/": f"{here.etc}/",
            "quorate:quorate": f"{USER}:{USER}",
            "-g quorate ": f"-g {USER} ",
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
