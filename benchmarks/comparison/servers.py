"""Starts three nodes of Quorate, RabbitMQ or NATS, or one Redis or PostgreSQL, on loopback.

The nodes use neither the settings nor the data of a service that is installed on the host.
"""

from __future__ import annotations

import json
import os
import secrets
import shutil
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import closing
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, NamedTuple

from comparison.processes import HOST, Processes

from benchmarks.postgres import postgres
from quorate.node.local.ports import NodePorts, reserve_places

NODES = 3
FIRST_PORT = 17_000
# Bypass Debian's wrapper script in PATH, which would run RabbitMQ with the system service's user
# account and directories.
RABBITMQ_DIRECTORY = "/usr/lib/rabbitmq/bin"
# Turn off the busy-waiting of idle Erlang threads, which would take processor time from the other
# nodes on the host.
ERLANG_FLAGS = "+sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}"


class Node(NamedTuple):
    """A server's process id, and its port for clients."""

    pid: int
    port: int


def find_program(name: str) -> str | None:
    """The path of a server's program, or None if it is not installed."""
    found = shutil.which(name) or shutil.which(name, path="/usr/sbin")
    if found is not None and Path(found).parent.samefile("/usr/sbin"):
        return shutil.which(name, path=RABBITMQ_DIRECTORY) or found
    return found


def start_quorate(
    processes: Processes,
    program: Sequence[object],
    environment: Mapping[str, object] | None = None,
    token: str | None = None,
) -> list[Node]:
    """Start the nodes and return them, leader first. *program* is the `quorate` command to run."""
    places = _reserve(processes, NODES)
    members = ",".join(f"{name}={place.raft}" for name, place in places.items())
    nodes = {}
    for name, (port, _) in places.items():
        options = ["--id", name, "--cluster", members, "--http", f"{HOST}:{port}", "--data", name]
        nodes[name] = Node(processes.start(name, [*program, "node", *options], environment), port)
    for name, node in nodes.items():
        processes.wait_for(name, partial(get, node.port, "/readyz"))
    port = nodes["node1"].port
    leader = processes.wait_for("a leader", lambda: get(port, "/cluster", token)["leader"])
    return [nodes.pop(leader), *nodes.values()]


def get(port: int, path: str, token: str | None = None) -> Any:
    """The JSON that a node of Quorate returns for *path*, or None if the status is not 200."""
    with closing(HTTPConnection(HOST, port, timeout=60)) as connection:
        connection.request(
            "GET", path, headers={"Authorization": f"Bearer {token}"} if token else {}
        )
        response = connection.getresponse()
        return json.load(response) if response.status == HTTPStatus.OK else None


def start_floor(processes: Processes) -> list[Node]:
    """Start the nodes of `floor_queue.py`, and return them, leader first."""
    leader, *followers = (place.http_port for place in _reserve(processes, NODES).values())

    def start(*ports: int) -> Node:
        pid = processes.start(
            str(ports[0]), [sys.executable, "-m", "comparison.floor_queue", *ports]
        )
        processes.wait_for("the floor", partial(_connect, ports[0]))
        return Node(pid, ports[0])

    others = [start(port) for port in followers]
    return [start(leader, *followers), *others]


def start_nats(processes: Processes) -> list[Node]:
    """Start nodes with JetStream. Each node's name is the number of its client port."""
    places = _reserve(processes, NODES)
    routes = ",".join(f"nats://{place.raft}" for place in places.values())
    nodes = []
    for name, place in places.items():
        command = [
            *(find_program("nats-server"), "--jetstream", "--store_dir", name),
            *("--name", place.http_port, "--addr", HOST, "--port", place.http_port),
            *("--cluster_name", "tasks", "--cluster", f"nats://{place.raft}", "--routes", routes),
        ]
        nodes.append(Node(processes.start(name, command), place.http_port))
        processes.wait_for(name, partial(_connect, place.http_port))
    return nodes


def start_redis(processes: Processes, *, syncs: str | None) -> list[Node]:
    """Start one server, whose `appendfsync` is *syncs*. With None, it uses no disk."""
    ((port, _),) = _reserve(processes, 1).values()
    command = [find_program("redis-server"), "--bind", HOST, "--port", port, "--save", ""]
    if syncs:
        command += ["--appendonly", "yes", "--appendfsync", syncs]
    node = Node(processes.start("redis", command), port)
    processes.wait_for("Redis", partial(_connect, port))
    return [node]


def start_postgres(processes: Processes) -> tuple[list[Node], str]:
    """Start one server with its default settings. Also returns its URL."""
    import psycopg  # noqa: PLC0415 - Only Procrastinate needs it.

    ((port, _),) = _reserve(processes, 1).values()
    url = processes.enter_context(postgres(port)).replace("+psycopg", "")
    with psycopg.connect(url) as connection:
        (pid_file,) = connection.execute("SELECT pg_read_file('postmaster.pid')").fetchone()
    return [Node(int(pid_file.split()[0]), port)], url


def start_rabbitmq(processes: Processes) -> list[Node]:
    """Start nodes without plugins. A node opens its port after it has joined the cluster."""
    places = _reserve(processes, NODES + 1)
    _, (epmd_port, _) = places.popitem()
    processes.start("epmd", [find_program("epmd"), "-address", HOST, "-port", epmd_port])
    processes.wait_for("epmd", partial(_connect, epmd_port))
    shared = _configure_rabbitmq(processes, list(places))
    nodes = []
    for name, (port, cluster_port) in places.items():
        environment = shared | {
            "ERL_EPMD_PORT": epmd_port,
            "RABBITMQ_NODENAME": f"{name}@localhost",
            "RABBITMQ_NODE_PORT": port,
            "RABBITMQ_DIST_PORT": cluster_port,
        }
        pid = processes.start(name, [find_program("rabbitmq-server")], environment)
        nodes.append(Node(pid, port))
    for node in nodes:
        processes.wait_for("RabbitMQ", partial(_connect, node.port))
    # A queue is replicated only to the nodes that are members when it is declared.
    subprocess.run(
        [find_program("rabbitmqctl"), "--quiet", "await_online_nodes", str(NODES), "--timeout=30"],
        env=os.environ | {name: str(value) for name, value in environment.items()},
        check=True,
    )
    return nodes


def _configure_rabbitmq(processes: Processes, names: list[str]) -> dict[str, object]:
    """Write the files that all nodes share, and return the environment that they share."""
    home = processes.directory
    (home / ".erlang.cookie").write_text(secrets.token_hex())
    (home / ".erlang.cookie").chmod(0o400)
    (home / "plugins").write_text("[].\n")
    settings = ["log.file.level = warning\n"]
    settings += ["cluster_formation.peer_discovery_backend = classic_config\n"]
    settings += [
        f"cluster_formation.classic_config.nodes.{number} = {name}@localhost\n"
        for number, name in enumerate(names, start=1)
    ]
    (home / "rabbitmq.conf").write_text("".join(settings))
    return {
        "HOME": home,
        "LANG": "C.UTF-8",
        "ERL_EPMD_ADDRESS": HOST,
        "RABBITMQ_NODE_IP_ADDRESS": HOST,
        "RABBITMQ_MNESIA_BASE": home,
        "RABBITMQ_LOG_BASE": home,
        "RABBITMQ_CONFIG_FILE": home / "rabbitmq.conf",
        "RABBITMQ_ADVANCED_CONFIG_FILE": home / "absent.config",
        "RABBITMQ_CONF_ENV_FILE": home / "absent",
        "RABBITMQ_ENABLED_PLUGINS_FILE": home / "plugins",
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": ERLANG_FLAGS,
        "RABBITMQ_CTL_ERL_ARGS": ERLANG_FLAGS,
    }


def _reserve(processes: Processes, count: int) -> dict[str, NodePorts]:
    return reserve_places(count, http_port=FIRST_PORT, raft_port=FIRST_PORT, until=processes)


def _connect(port: int) -> bool:
    socket.create_connection((HOST, port), timeout=1).close()
    return True
