"""How the nodes of a cluster prove to each other over HTTP that they belong to it.

A node signs each read request with the cluster's secret, which is never sent. The proof is valid
only for the same path on the same node. Somebody who sees the proof on the network can only repeat
the same read request.
"""

from __future__ import annotations

import hmac
import ssl
from typing import Literal

from quorate.gateway.access.callers import Caller
from quorate.gateway.access.roles import Role
from quorate.gateway.client.credentials import Credentials
from quorate.gateway.wire.ids import random_bits

SCHEME = "Quorate-Node"
_SAFE_METHODS = frozenset({"GET", "HEAD"})
_PURPOSE = b"read over HTTP"
_LINK = b"link to "

NODE = Caller("node", frozenset({Role.READ}))


class Peers:
    """Signs this node's requests to other nodes, and checks the requests from them."""

    def __init__(
        self, node_id: str = "", secret: bytes | None = None, trust: Credentials | None = None
    ) -> None:
        """*trust* has the files for TLS to the other nodes."""
        self._node_id = node_id
        self._secret = secret
        self._trust = trust or Credentials()
        self._link_secret = secret or random_bits(256).to_bytes(32, "big")

    @property
    def can_prove(self) -> bool:
        """Whether this node has the cluster secret, which it needs to authenticate to peers."""
        return self._secret is not None

    @property
    def tls(self) -> ssl.SSLContext | Literal[True]:
        """The TLS settings for requests to the other nodes."""
        return self._trust.tls

    def link_key(self, path: str) -> str:
        """Return a key that authorizes a link to *path*.

        Links need a key because a browser sends no token when it follows one. All nodes with the
        same secret accept the key.
        """
        return hmac.digest(
            self._link_secret, _LINK + path.encode("utf-8", "replace"), "sha256"
        ).hex()

    def headers(self, node_id: str, target: str) -> dict[str, str]:
        """The headers for `GET target` on another node."""
        if self._secret is None:
            return {}
        return {"Authorization": f"{SCHEME} {_proof(self._secret, node_id, target)}"}

    def caller(self, method: str, target: str, proof: str) -> Caller | None:
        """The caller of a request with this *proof*; None if it is not valid."""
        if self._secret is None or method not in _SAFE_METHODS:
            return None
        expected = _proof(self._secret, self._node_id, target)
        is_valid = hmac.compare_digest(expected.encode(), proof.encode("utf-8", "replace"))
        return NODE if is_valid else None


def _proof(secret: bytes, node_id: str, target: str) -> str:
    content = b"\0".join((_PURPOSE, node_id.encode(), target.encode("utf-8", "replace")))
    return hmac.digest(secret, content, "sha256").hex()
