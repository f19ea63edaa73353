"""Authentication between nodes, with a secret or certificates, on real sockets."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from quorate.cluster.transport.auth import Security, TlsFiles

MakeGroup = Callable[..., Awaitable[Any]]


def files_for(authority: trustme.CA, name: str, directory: Path) -> TlsFiles:
    issued = authority.issue_cert(name)
    paths = [directory / f"{name}.{kind}" for kind in ("pem", "key", "ca")]
    issued.cert_chain_pems[0].write_to_path(paths[0])
    issued.private_key_pem.write_to_path(paths[1])
    authority.cert_pem.write_to_path(paths[2])
    return TlsFiles(*map(str, paths))


async def test_members_that_know_the_secret_form_a_cluster(group: MakeGroup) -> None:
    secret = Security(secret=b"a secret of some length")
    members = await group(3, security=dict.fromkeys(["node1", "node2", "node3"], secret))

    leader = await members.leader()
    index, _ = leader.append(b"x")

    await leader.until(lambda: leader.engine.applied_index >= index)


@pytest.mark.parametrize("step", range(3))
@pytest.mark.parametrize("ids", [("node1", "node2"), ("node2", "node1")])
async def test_members_one_step_apart_in_replacing_the_secret_connect(group, step, ids):
    steps = [(b"old", None), (b"old", b"new"), (b"new", b"old"), (b"new", None)]
    both = [Security(secret=first, second_secret=second) for first, second in steps[step:]]

    members = await group(2, security=dict(zip(ids, both, strict=False)))

    for member in members.members.values():
        await member.until(lambda member=member: bool(member.driver.mesh.connections))


@pytest.mark.parametrize("stranger", ["node1", "node2", "node3"])
async def test_a_member_with_another_secret_is_not_spoken_to(
    group: MakeGroup, stranger: str, caplog: pytest.LogCaptureFixture
) -> None:
    security = dict.fromkeys(
        ["node1", "node2", "node3"], Security(secret=b"a secret of some length")
    )
    security[stranger] = Security(secret=b"another secret, as long")
    members = await group(3, security=security)
    others = [member for member in members.members.values() if member.node_id != stranger]

    await others[0].until(lambda: others[1].node_id in others[0].driver.mesh.connections)
    await others[0].until(lambda: "does not know this cluster's secret" in caplog.text)

    assert all(stranger not in member.driver.mesh.connections for member in others)


async def test_a_member_without_the_secret_is_not_spoken_to(
    group: MakeGroup, caplog: pytest.LogCaptureFixture
) -> None:
    security = {"node1": Security(secret=b"a secret of some length"), "node2": Security()}
    members = await group(2, security=security)

    await members.members["node1"].until(
        lambda: "does not know this cluster's secret" in caplog.text
    )

    assert not members.members["node1"].driver.mesh.connections


async def test_members_with_certificates_of_one_authority_form_a_cluster(
    group: MakeGroup, tmp_path: Path
) -> None:
    authority = trustme.CA()
    security = {
        name: Security.of(secret=None, tls=files_for(authority, name, tmp_path))
        for name in ("node1", "node2", "node3")
    }
    members = await group(3, security=security)

    leader = await members.leader()
    index, _ = leader.append(b"x")

    await leader.until(lambda: leader.engine.applied_index >= index)


async def test_a_certificate_that_names_another_node_is_refused(
    group: MakeGroup, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    authority = trustme.CA()
    security = {
        "node1": Security.of(secret=None, tls=files_for(authority, "node1", tmp_path)),
        "node2": Security.of(secret=None, tls=files_for(authority, "node9", tmp_path)),
    }
    members = await group(2, security=security)

    await members.members["node1"].until(
        lambda: "the certificate names node9, not node2" in caplog.text
    )

    assert not members.members["node1"].driver.mesh.connections


async def test_a_certificate_of_another_authority_is_refused(
    group: MakeGroup, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("DEBUG")
    security = {
        name: Security.of(secret=None, tls=files_for(trustme.CA(), name, tmp_path))
        for name in ("node1", "node2")
    }
    members = await group(2, security=security)

    await members.members["node1"].until(lambda: "is not trusted by --tls-ca" in caplog.text)

    assert not members.members["node1"].driver.mesh.connections


async def test_a_certificate_for_servers_only_is_explained_on_both_sides(group, tmp_path, caplog):
    authority = trustme.CA()
    files = {name: files_for(authority, name, tmp_path) for name in ("node1", "node2")}
    for each in files.values():
        for_servers_only(authority, each)
    security = {name: Security.of(secret=None, tls=each) for name, each in files.items()}
    members = await group(2, security=security)

    await members.members["node1"].until(
        lambda: "node2 has broken off the handshake: does it trust" in caplog.text
    )

    assert "will not trust the certificate in --tls-cert: unsu" in caplog.text
    assert "a peer's certificate is not trusted by --tls-ca: unsu" in caplog.text
    assert "must have serverAuth and clientAuth" in caplog.text


def for_servers_only(authority, files):
    """Sign the certificate again, with another `extendedKeyUsage`."""
    old = x509.load_pem_x509_certificate(Path(files.certificate).read_bytes())
    kept = [each for each in old.extensions if each.oid != x509.ExtendedKeyUsage.oid]
    dates = (old.not_valid_before_utc, old.not_valid_after_utc)
    builder = x509.CertificateBuilder(old.issuer, old.subject, old.public_key(), 1, *dates, kept)
    usage = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH])
    key = serialization.load_pem_private_key(authority.private_key_pem.bytes(), None)
    signed = builder.add_extension(usage, critical=True).sign(key, hashes.SHA256())
    Path(files.certificate).write_bytes(signed.public_bytes(serialization.Encoding.PEM))


@pytest.mark.slow
async def test_a_wrong_secret_is_named_once_on_each_side(group, caplog):
    security = {name: Security(secret=name.encode() * 4) for name in ("node1", "node2")}
    members = await group(2, security=security)

    await members.members["node1"].until(lambda: "node2 has broken off" in caplog.text)

    warnings = [each.getMessage() for each in caplog.records if each.name.endswith(".mesh")]
    assert len(warnings) == len(set(warnings))
    assert "node1 has broken off the handshake: does it have another secret?" in caplog.text
    assert "to node2: the peer does not know this cluster's secret" in caplog.text
