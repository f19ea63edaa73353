"""A cluster of one node in this process, for tests that choose its settings."""

from contextlib import AsyncExitStack, contextmanager

from quorate import BlockingClient
from quorate.client.portal import Portal
from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.state_machine.commands import RaiseVersion
from tests.gateway.conftest import serve_replica


@contextmanager
def node(data, **options):
    """Run a node with these settings. Yields its URL and a client."""
    address = "127.0.0.1:0"
    settings = ReplicaSettings(
        node_id="node1", members={"node1": address}, data=data, http=address, **options
    )
    portal, stack = Portal("node"), AsyncExitStack()
    try:
        replica = portal.run(Replica.start(settings))
        stack.push_async_callback(replica.stop)
        portal.run(replica.propose(RaiseVersion(settings.newest_version)))
        runner = portal.run(serve_replica(replica))
        stack.push_async_callback(runner.cleanup)
        url = f"http://127.0.0.1:{runner.addresses[0][1]}"
        with BlockingClient(url) as client:
            yield url, client
    finally:
        portal.close(stack.aclose())
