"""Planted bugs in the rules that leave one cluster after a restore."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap
from quorate.client.known_cluster import KnownCluster
from quorate.cluster.snapshots import recovery
from quorate.cluster.transport import mesh
from quorate.cluster.transport.mesh import Mesh
from quorate.cluster.transport.wire import Handshake

PROFILE = "restored"


@planted("old-nodes-serve", removes="a node stops when it meets its successor", profile=PROFILE)
def _old_nodes_serve(stack: ExitStack) -> None:
    replace(stack, Mesh, "is_relative", constant(False))


@planted("retirement-forgotten", removes="a retired node does not start", profile=PROFILE)
def _retirement_forgotten(stack: ExitStack) -> None:
    replace(stack, recovery, "check_not_retired", constant(None))


@planted("practice-retires", removes="a successor must name what it replaces", profile=PROFILE)
def _practice_retires(stack: ExitStack) -> None:
    replace(stack, mesh, "replaces", lambda _: lambda one, other: bool(one and other))


@planted("strangers-retire", removes="a successor must prove who it is", profile=PROFILE)
def _unproven_successors_retire(stack: ExitStack) -> None:
    def is_relative(original: Any, self: Mesh, handshake: Handshake) -> Any:
        if is_related := original(self, handshake):
            self.relative_met(handshake)
        return is_related

    wrap(stack, Mesh, "is_relative", is_relative)


@planted("empty-nodes-join-both", removes="a node leaves other clusters' nodes", profile=PROFILE)
def _empty_nodes_join_both(stack: ExitStack) -> None:
    replace(stack, Mesh, "join", lambda _: lambda self, id_: setattr(self, "cluster_id", id_))


@planted("clients-return", removes="a client remembers the clusters it has left", profile=PROFILE)
def _clients_return(stack: ExitStack) -> None:
    def adopt(original: Any, self: KnownCluster, *met: str) -> None:
        original(self, *met)
        self._left.clear()

    wrap(stack, KnownCluster, "_adopt", adopt)
