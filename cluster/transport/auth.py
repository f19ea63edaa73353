"""Authentication between nodes: a shared secret, or a TLS certificate with the node's id.

The secret is never sent. Each side proves that it knows the secret by sending an HMAC over both
handshakes (the first frame from each side) and its own role (dialler or acceptor). Each handshake
has a fresh nonce, so a proof can be neither replayed nor reflected (RFC 2104; challenge and
response as in SCRAM, RFC 5802).
"""

from __future__ import annotations

import hmac
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple, Self

from quorate.base.errors import WireError

_WRONG_PURPOSE = 26  # X509_V_ERR_INVALID_PURPOSE in OpenSSL.


class TlsFiles(NamedTuple):
    """PEM files.

    The certificate authority must have signed the certificates of all nodes, and each certificate
    must contain the id of its node.
    """

    certificate: str
    key: str
    authority: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Security:
    """A node's secret and TLS settings. With neither of them, the node trusts every peer."""

    secret: bytes | None = None
    second_secret: bytes | None = None  # Accepted from peers too, while the secret is replaced.
    # Either both contexts are set or neither is, because TLS between members is mutual.
    server_tls: ssl.SSLContext | None = None
    client_tls: ssl.SSLContext | None = None

    @classmethod
    def of(
        cls, *, secret: bytes | None, tls: TlsFiles | None, second_secret: bytes | None = None
    ) -> Self:
        """Create the settings from a secret and TLS files, loading the TLS contexts if needed.

        Raises:
            OSError, ssl.SSLError: a file cannot be read.
        """
        if tls is None:
            return cls(secret=secret, second_secret=second_secret)
        return cls(
            secret=secret,
            second_secret=second_secret,
            server_tls=_context(ssl.PROTOCOL_TLS_SERVER, tls),
            client_tls=_context(ssl.PROTOCOL_TLS_CLIENT, tls),
        )

    def certificate_error(self) -> str | None:
        """Try a TLS handshake in memory. Return why this node's certificate fails it, or None."""
        if self.server_tls is None or self.client_tls is None:
            return None
        to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
        client = self.client_tls.wrap_bio(to_client, to_server)
        server = self.server_tls.wrap_bio(to_server, to_client, server_side=True)
        for side in (client, server, client, server):  # In TLS 1.3, each side needs two turns.
            try:
                ssl.SSLObject.do_handshake(side)  # Bypasses the override in `report_refusals`.
            except ssl.SSLWantReadError:
                continue
            except ssl.SSLCertVerificationError as error:
                return reason_of(error)
        return None

    def report_refusals(self, report: Callable[[str], None]) -> None:
        """Call *report* when a dialler's certificate is refused. Event loops hide that error."""

        class Reporting(ssl.SSLObject):
            def do_handshake(self) -> None:
                try:
                    super().do_handshake()
                except ssl.SSLCertVerificationError as error:
                    report(reason_of(error))
                    raise

        if self.server_tls is not None:
            self.server_tls.sslobject_class = Reporting

    def proof(self, side: bytes, dialler: bytes, acceptor: bytes) -> bytes:
        """Return the HMAC proving that *side* ("dialler" or "acceptor") knows the secret."""
        return b"" if self.secret is None else _proof(self.secret, side, dialler, acceptor)

    def check(self, proof: bytes, side: bytes, dialler: bytes, acceptor: bytes) -> None:
        """Check the HMAC *proof* from the peer, whose role is *side*.

        Raises:
            WireError: the peer does not know the secret.
        """
        if self.secret is not None and not any(
            hmac.compare_digest(proof, _proof(secret, side, dialler, acceptor))
            for secret in (self.secret, self.second_secret)
            if secret is not None
        ):
            raise WireError("the peer does not know this cluster's secret")

    def check_name(self, certificate: dict[str, Any] | None, node_id: str) -> None:
        """Check that a certificate belongs to *node_id*.

        Raises:
            WireError: the certificate names another node.
        """
        if self.server_tls is None:
            return
        names = _names(certificate or {})
        if node_id not in names:
            raise WireError(f"the certificate names {', '.join(names) or 'no node'}, not {node_id}")


def reason_of(error: ssl.SSLCertVerificationError) -> str:
    """Why a member's certificate is refused, and the remedy if that is not obvious."""
    if error.verify_code != _WRONG_PURPOSE:
        return error.verify_message
    needed = "each node dials and accepts, so extendedKeyUsage must have serverAuth and clientAuth"
    return f"{error.verify_message}; {needed}"


def _proof(secret: bytes, *parts: bytes) -> bytes:
    # With its length before each part, different parts never give the same content.
    content = b"".join(len(part).to_bytes(4, "big") + part for part in parts)
    return hmac.digest(secret, content, "sha256")


def _context(protocol: int, files: TlsFiles) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    # Certificates contain node ids, not host names. `check_name` checks the id later.
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_cert_chain(files.certificate, files.key)
    context.load_verify_locations(files.authority)
    return context


def _names(certificate: dict[str, Any]) -> list[str]:
    """The DNS names of a certificate, or its common name if it has none (RFC 6125)."""
    names = [value for kind, value in certificate.get("subjectAltName", ()) if kind == "DNS"]
    if names:
        return names
    return [
        value
        for part in certificate.get("subject", ())
        for kind, value in part
        if kind == "commonName"
    ]
