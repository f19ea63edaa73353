"""The dates in PEM files are read as the library that wrote them meant them."""

import datetime as dt

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from quorate.gateway.access.certificates import authority_expiry_ms, chain_expiry_ms


def issued(year, key_type=trustme.KeyType.ECDSA):
    date = dt.datetime(year, 2, 3, 4, 5, 6, tzinfo=dt.UTC)
    certificate = trustme.CA().issue_cert("node1", not_after=date, key_type=key_type)
    return certificate.private_key_and_cert_chain_pem.bytes(), date.timestamp() * 1000


@pytest.mark.parametrize("year", [2001, 2049, 2050, 9999])  # The encoding changes in 2050.
def test_the_date_is_found_beside_a_key(tmp_path, year):
    pem, expiry_ms = issued(year)
    (tmp_path / "a.pem").write_bytes(pem.replace(b"\n", b"\r\n"))

    assert chain_expiry_ms(tmp_path / "a.pem") == expiry_ms


@pytest.mark.slow
def test_a_chain_ends_with_its_first_certificate_and_authorities_with_their_last(tmp_path):
    (late, late_ms), (early, early_ms) = issued(2040), issued(2030, trustme.KeyType.RSA)
    path = tmp_path / "a.pem"
    path.write_bytes(late + early)

    assert (chain_expiry_ms(path), authority_expiry_ms(path)) == (early_ms, late_ms)


def pem_of(subject, issuer, year):
    """Only the names and the date matter here."""
    names = [x509.Name.from_rfc4514_string(f"CN={each}") for each in (issuer, subject)]
    key, dates = ec.generate_private_key(ec.SECP256R1()), (at(2000), at(year))
    signed = x509.CertificateBuilder(*names, key.public_key(), 1, *dates).sign(key, hashes.SHA256())
    return signed.public_bytes(serialization.Encoding.PEM)


def at(year):
    return dt.datetime(year, 1, 1, tzinfo=dt.UTC)


ROOT, ISSUING = ("root", "root", 2040), ("issuing", "root", 2030)


@pytest.mark.parametrize(
    ("authorities", "issuer", "year"),
    [
        ([ROOT, ISSUING], None, 2030),
        ([ROOT, ISSUING], "issuing", 2030),
        ([ROOT, ISSUING], "root", 2040),
        ([ROOT, ISSUING, ("issuing", "root", 2035)], None, 2035),
        ([ROOT, ("issuing", "root", 2045)], "issuing", 2040),
        ([ROOT, ("former", "former", 2029)], None, 2040),
        ([ROOT, ("former", "former", 2029)], "former", 2029),
    ],
)
def test_the_first_authority_of_the_chain_in_use_counts(tmp_path, authorities, issuer, year):
    (tmp_path / "ca.pem").write_bytes(b"".join(pem_of(*each) for each in authorities))
    (tmp_path / "node.pem").write_bytes(pem_of("node1", issuer or "unknown", 2050))

    found = authority_expiry_ms(tmp_path / "ca.pem", used_by=issuer and tmp_path / "node.pem")

    assert found == at(year).timestamp() * 1000


@pytest.mark.parametrize("content", [b"", b"A", b"MA==", b"MAA=", b"MAIwAA=="])
def test_a_file_that_is_half_written_has_no_date(tmp_path, content):
    path = tmp_path / "a.pem"
    path.write_bytes(b"-----BEGIN CERTIFICATE-----\n%s\n-----END CERTIFICATE-----" % content)

    assert chain_expiry_ms(path) is None
