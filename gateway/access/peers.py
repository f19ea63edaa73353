"""Authenticates HTTP requests between the nodes of a cluster.

A node signs each read request with the cluster's secret, which is never sent. The signature (called
the proof) is valid only for one path on one receiving node. An eavesdropper can therefore replay
that read request, but cannot use the proof for anything else.
"""

from __future__ import annotations

import hmac
import ssl
from collections.abc import Iterable
from typing import Literal

from quorate.client.credentials import Credentials
from quorate.gateway.access.callers import Caller
from quorate.gateway.access.roles import Role
from quorate.protocol.wire.ids import random_bits

SCHEME = "Quorate-Node"
_SAFE_METHODS = frozenset({"GET", "HEAD"})
_PURPOSE = b"read over HTTP"
_LINK = b"link to "

NODE = Caller("node", frozenset({Role.READ}))


class Peers:
    """Signs this node's requests to other nodes, and checks the requests from them."""

    def __init__(
        self,
        node_id: str = "",
        secret: bytes | None = None,
        trust: Credentials | None = None,
        *,
        second_secret: bytes | None = None,
    ) -> None:
        """*trust* names the certificate files for TLS connections to the other nodes.

        Signatures made with *second_secret* are accepted too.
        """
        self._node_id = node_id
        self._secret = secret
        self._trust = trust or Credentials()
        self._link_secret = secret or random_bits(256).to_bytes(32, "big")
        self._accepted_secrets = [key for key in (self._link_secret, second_secret) if key]

    @property
    def can_prove(self) -> bool:
        """Whether this node has the cluster secret, which it needs to authenticate to peers."""
        return self._secret is not None

    @property
    def tls(self) -> ssl.SSLContext | Literal[True]:
        """The TLS settings for requests to the other nodes."""
        return self._trust.tls

    def link_key(self, path: str) -> str:
        """Return a key that can be put in a link, so that the link opens *path* without a token.

        Browsers send no token when they follow a link. All nodes with the same cluster secret
        accept the key.
        """
        return _link_key(self._link_secret, path)

    def is_link_key(self, key: str, path: str) -> bool:
        """Whether *key* is a node's `link_key` for *path*."""
        return _is_among(key, (_link_key(secret, path) for secret in self._accepted_secrets))

    def headers(self, node_id: str, target: str) -> dict[str, str]:
        """Return the headers that authenticate a GET request for *target* to the node *node_id*."""
        if self._secret is None:
            return {}
        return {"Authorization": f"{SCHEME} {_proof(self._secret, node_id, target)}"}

    def caller(self, method: str, target: str, proof: str) -> Caller | None:
        """Return the caller `NODE` if *proof* is a valid signature of this request, else None."""
        if self._secret is None or method not in _SAFE_METHODS:
            return None
        expected = (_proof(secret, self._node_id, target) for secret in self._accepted_secrets)
        return NODE if _is_among(proof, expected) else None


def _is_among(signature: str, expected: Iterable[str]) -> bool:
    encoded = signature.encode("utf-8", "replace")
    return any(hmac.compare_digest(candidate.encode(), encoded) for candidate in expected)


def _link_key(secret: bytes, path: str) -> str:
    return hmac.digest(secret, _LINK + path.encode("utf-8", "replace"), "sha256").hex()


def _proof(secret: bytes, node_id: str, target: str) -> str:
    content = b"\0".join((_PURPOSE, node_id.encode(), target.encode("utf-8", "replace")))
    return hmac.digest(secret, content, "sha256").hex()
