"""A node in the test's process, for tests of real workers that must lose or keep their leases."""

from contextlib import AsyncExitStack
from pathlib import Path

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.client.portal import Portal
from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.gateway.app import create_app, open_app
from quorate.gateway.server.listener import serve
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.testing.cluster import propose_first
from quorate.testing.memory_host import MemoryHost
from tests.ports import HOST, next_port


class ShortLeaseNode:
    """It runs on a thread of its own, until `stop` or the end of the context."""

    def __init__(self, lease_seconds):
        self._lease_seconds, self._port = lease_seconds, next_port()
        self._portal, self._stack = Portal("node"), AsyncExitStack()
        self.url = f"http://{HOST}:{self._port}"

    def __enter__(self):
        self._portal.run(self._start())
        return self

    def __exit__(self, *_error):
        self.stop()

    def stop(self):
        self._portal.close(self._stack.aclose())

    async def _start(self):
        settings = ReplicaSettings(
            node_id="a",
            members={"a": f"{HOST}:0"},
            data=Path("memory"),
            http=f"{HOST}:{self._port}",
            lease_seconds=self._lease_seconds,
        )
        replica = await Replica.start(settings, MemoryHost())
        self._stack.push_async_callback(replica.stop)
        await propose_first(replica, RaiseVersion(NEWEST_VERSION))
        # A new cluster declares no worker lost for 15 s. A single node may change that in place.
        replica.machine.state.grace_until_ms = 0
        app = create_app(defaults=SubmitDefaults(), lease_seconds=self._lease_seconds)
        self._stack.push_async_callback((await serve(app, HOST, self._port)).cleanup)
        open_app(app, replica)
