"""A cluster and a shell, in which the manual's scripts run.

It must not know where the nodes run: on hosts, in Compose or in Kubernetes.
"""

import asyncio
import os
import signal
import sys

from quorate import Client
from quorate.base.errors import QuorateError
from tests.waiting import wait_until

SECONDS = 90.0  # For one step, on a busy machine.


class Node:
    """A node that serves HTTP at this address."""

    def __init__(self, http, token=None):
        self.http, self._token = http, token

    def client(self):
        return Client(f"http://{self.http}", token=self._token, patience_seconds=0)

    async def view(self):
        async with self.client() as client:
            try:
                return await client.cluster()
            except QuorateError:
                return None

    def check_alive(self):
        """Fail if the node has ended, and nothing will start it again."""


class Installation:
    """A subclass has the attribute `running`, a list of nodes."""

    def __init__(self, folder):
        self.folder = folder
        (folder / "bin").mkdir()
        self.add_program("quorate", f'exec {sys.executable} -P -m quorate "$@"')

    def add_program(self, name, text):
        (self.folder / "bin" / name).write_text(f"#!/bin/sh\n{text}\n")
        (self.folder / "bin" / name).chmod(0o755)

    @property
    def token(self):
        """The administrator's token, if the installation has made one."""
        file = self.folder / "tokens/admin"
        return file.read_text() if file.exists() else None

    @property
    def urls(self):
        return ",".join(f"http://{node.http}" for node in self.running)

    def client(self):
        return Client(self.urls, token=self.token, patience_seconds=SECONDS)

    async def settled(self):
        """Wait until the running nodes have one state, with a quota of each, and return a view."""
        nodes = self.running

        async def common_view():
            for node in nodes:
                node.check_alive()
            views = [await node.view() for node in nodes]
            if not all(view and view["quorum"] for view in views):
                return None
            quotas = [each["disk_bytes_max"] for each in views[0]["members"]]
            return all(quotas) and len({view["state_hash"] for view in views}) == 1 and views[0]

        return await wait_until(common_view, what="the nodes to agree", timeout_seconds=SECONDS)

    async def launch(self, script, **variables):
        """Start a script with these environment variables."""
        kept = {name: value for name, value in os.environ.items() if "QUORATE" not in name}
        return await asyncio.create_subprocess_exec(
            *("bash", "-ec", script),
            cwd=self.folder,
            env=kept | {"PATH": f"{self.folder / 'bin'}:{os.environ['PATH']}"} | variables,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            start_new_session=True,
        )

    async def run(self, script, *, seconds=SECONDS, **options):
        """Run a script, which must succeed, and return its output."""
        process = await self.launch(script, **options)
        try:
            output, _ = await asyncio.wait_for(process.communicate(), seconds)
        finally:
            await end(process)
        assert process.returncode == 0, f"{script}\n{output.decode()}"
        return output.decode()


async def end(process, number=signal.SIGKILL):
    """End a script that `launch` has started, with its children."""
    if process.returncode is None:
        os.killpg(process.pid, number)
    await process.communicate()
