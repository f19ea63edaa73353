"""The dates in PEM files are read as the library that wrote them meant them."""

import datetime as dt

import pytest
import trustme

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


def test_a_chain_ends_with_its_first_certificate_and_authorities_with_their_last(tmp_path):
    (late, late_ms), (early, early_ms) = issued(2040), issued(2030, trustme.KeyType.RSA)
    path = tmp_path / "a.pem"
    path.write_bytes(late + early)

    assert (chain_expiry_ms(path), authority_expiry_ms(path)) == (early_ms, late_ms)


@pytest.mark.parametrize("content", [b"", b"A", b"MA==", b"MAA=", b"MAIwAA=="])
def test_a_file_that_is_half_written_has_no_date(tmp_path, content):
    path = tmp_path / "a.pem"
    path.write_bytes(b"-----BEGIN CERTIFICATE-----\n%s\n-----END CERTIFICATE-----" % content)

    assert chain_expiry_ms(path) is None
