"""Connections between nodes, on the event loop that nodes use."""

from __future__ import annotations

import asyncio
import socket
import time
from contextlib import ExitStack, suppress

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.transport.auth import Security
from quorate.cluster.transport.mesh import Mesh
from quorate.cluster.transport.wire import WIRE_VERSION, Handshake
from quorate.runtime import event_loop


class MovingPeer(Mesh):
    """A peer that gets a new address at the moment when it is connected."""

    def __init__(self, **arguments):
        super().__init__(**arguments)
        self.made = asyncio.get_running_loop().create_future()
        self.gone = []

    def opened(self, connection):
        super().opened(connection)
        self.made.set_result(connection)
        self.set_peers({"node2": "127.0.0.1:1"})

    def closed(self, connection):
        super().closed(connection)
        self.gone.append(connection)


def test_a_connection_whose_dial_is_cancelled_when_it_is_made_counts_as_closed():
    async def dial():
        listener = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0)
        port = listener.sockets[0].getsockname()[1]
        mesh = MovingPeer(
            handshake=Handshake(WIRE_VERSION, "", "node1", "disk", "", "", NEWEST_VERSION),
            bind="127.0.0.1:0",
            receiver=None,
            security=Security(),
            nonce=lambda: "once",
            wall_ms=lambda: time.time_ns() // 1_000_000,
            silence_seconds=2.0,
        )
        mesh.set_peers({"node2": f"127.0.0.1:{port}"})
        await mesh.start()
        try:
            async with asyncio.timeout(10):
                connection = await mesh.made
                await connection.wait_closed()
            assert connection in mesh.gone
        finally:
            await mesh.stop()
            listener.close()

    event_loop.run(dial())


class Links:
    """A receiver that only notices the first connection."""

    def __init__(self):
        self.is_up = asyncio.Event()

    def peer_connected(self, _connection):
        self.is_up.set()

    def peer_disconnected(self, _connection):
        pass


def mesh_of(name):
    return Mesh(
        handshake=Handshake(WIRE_VERSION, "", name, "disk", "", "", NEWEST_VERSION),
        bind="127.0.0.1:0",
        receiver=Links(),
        security=Security(),
        nonce=lambda: "once",
        wall_ms=lambda: time.time_ns() // 1_000_000,
        silence_seconds=20.0,
    )


async def test_peers_that_connect_while_the_node_stops_are_disconnected():
    mesh = mesh_of("node1")
    await mesh.start()
    address = mesh._server.sockets[0].getsockname()
    stopping = asyncio.create_task(mesh.stop())

    with ExitStack() as stack:
        peers = []
        while not stopping.done():  # One in each turn of the loop.
            peers.append(stack.enter_context(socket.create_connection(address)))
            await asyncio.sleep(0)

        for peer in peers:
            peer.setblocking(False)
            with suppress(ConnectionResetError):
                async with asyncio.timeout(10):
                    assert await asyncio.get_running_loop().sock_recv(peer, 1) == b""


async def test_two_nodes_that_dial_each_other_keep_one_connection_and_do_not_warn(caplog):
    caplog.set_level("WARNING")
    meshes = {name: mesh_of(name) for name in ("node1", "node2")}
    for mesh in meshes.values():
        await mesh.start()
    ports = {name: mesh._server.sockets[0].getsockname()[1] for name, mesh in meshes.items()}
    try:
        for mesh in meshes.values():
            mesh.set_peers({name: f"127.0.0.1:{port}" for name, port in ports.items()})
        for mesh in meshes.values():
            await mesh.receiver.is_up.wait()
        first = meshes["node2"].connections["node1"]

        await (await meshes["node2"]._dial("node1")).wait_closed()

        assert meshes["node2"].connections["node1"] is first
    finally:
        for mesh in meshes.values():
            await mesh.stop()
    assert caplog.messages == []
