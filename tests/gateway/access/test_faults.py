"""Settings of access that do not work are counted, and the doctor warns of them."""

from types import SimpleNamespace

import pytest

from quorate.cli.doctor import host_checks
from quorate.gateway.access.authenticator import Authenticator

FILE = """
[[token]]
name = "shop"
sha256 = "{digest}"
roles = ["submit"]

[[issuer]]
name = "sso"
url = "http://127.0.0.1:{port}"
audience = "quorate"
"""


@pytest.fixture
def path(tmp_path, free_port):
    path = tmp_path / "tokens.toml"
    path.write_text(FILE.format(digest="a" * 64, port=free_port))
    return path


@pytest.mark.parametrize(
    ("pattern", "count"),
    [("sso/*", 0), ("sso/ann", 0), ("*@a.com", 0), ("sh*", 0), ("soo/*", 1), ("ann", 1), ("s", 1)],
)
def test_a_pattern_of_readers_must_be_able_to_match(path, pattern, count):
    assert Authenticator(path).faults([pattern])["audit_reads_by"] == count


def test_an_invalid_file_counts_until_it_is_corrected(path):
    authenticator, valid, counts = Authenticator(path), path.read_text(), []

    for text in ("[[tokn]]", valid):
        path.write_text(text)
        authenticator.refresh()
        counts.append(authenticator.faults([])["tokens_file"])

    assert counts == [1, 0]


async def test_an_issuer_counts_once_a_fetch_has_failed(path):
    authenticator = Authenticator(path)
    before = authenticator.faults([])["issuer"]

    authenticator.signed.providers[0].fetch_if_old()
    await authenticator.signed.providers[0].fetching

    assert (before, authenticator.faults([])["issuer"]) == (0, 1)


def test_the_doctor_warns_of_each_kind(path):
    kinds = Authenticator(path).faults([])
    samples = [("quorate_access_faults", {"kind": kind}, n) for kind in kinds for n in (0, 1)]

    found = list(
        host_checks.tokens(SimpleNamespace(answering=[SimpleNamespace(id="a", samples=samples)]))
    )

    assert [each.nodes for each in found] == [("a",)] * 3
