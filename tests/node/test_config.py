"""What the options mean, and the messages about wrong ones."""

from __future__ import annotations

from pathlib import Path

import pytest
import trustme

from quorate.base.errors import ConfigurationError
from quorate.node.config import (
    Address,
    parse_address,
    parse_hosts,
    parse_members,
    parse_nodes,
    parse_tls,
    read_second_secret,
    read_secret,
    refuse_open_bind,
)


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("127.0.0.1:5000", Address("127.0.0.1", 5000)),
        ("localhost:0", Address("localhost", 0)),
        ("[::1]:7600", Address("::1", 7600)),
    ],
)
def test_an_address_is_a_host_and_a_port(text: str, address: Address) -> None:
    assert parse_address(text) == address
    assert str(address) == text


@pytest.mark.parametrize(
    "text",
    [
        *("", "5000", ":5000", "host:", "host:x", "host:65536", "host:-1"),
        *("host:" + "1" * 5_000, "a" * 64 + ":1", "a b:1", "a..b:1"),
    ],
)
def test_what_is_no_address_is_refused_by_name(text: str) -> None:
    with pytest.raises(ConfigurationError, match="is not an address"):
        parse_address(text)


def test_members_keep_the_order_in_which_they_were_given() -> None:
    members = parse_members("node2=127.0.0.1:7601, node1=127.0.0.1:7600")

    assert list(members.items()) == [("node2", "127.0.0.1:7601"), ("node1", "127.0.0.1:7600")]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "names no member"),
        ("127.0.0.1:7600", "is not a member"),
        ("=127.0.0.1:7600", "is not a member"),
        ("a=127.0.0.1:1,a=127.0.0.1:2", "names a twice"),
        ("a=127.0.0.1:1,b=127.0.0.1:1", "to two nodes"),
    ],
)
def test_members_that_contradict_each_other_are_refused(text: str, message: str) -> None:
    with pytest.raises(ConfigurationError, match=message):
        parse_members(text)


def test_nodes_are_names_and_urls() -> None:
    nodes = parse_nodes("b=http://127.0.0.1:5001/, a=https://host")

    assert list(nodes.items()) == [("b", "http://127.0.0.1:5001"), ("a", "https://host")]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "names no node"),
        ("http://127.0.0.1:5000", "is not a node"),
        ("a=127.0.0.1:5000", "is not a node"),
        ("a=http://", "is not a node"),
        ("a=http://[::1", "is not a node"),
        ("a=http://h:99999", "is not a node"),
        (f"a=http://{'h' * 70}", "is not a node"),
        ("a=http://h:1,a=http://h:2", "names a twice"),
    ],
)
def test_nodes_that_cannot_be_are_refused(text: str, message: str) -> None:
    with pytest.raises(ConfigurationError, match=message):
        parse_nodes(text)


def test_allowed_hosts_are_names_without_regard_to_case() -> None:
    assert parse_hosts("Tasks.Example.com., 10.0.0.1,") == {"tasks.example.com", "10.0.0.1"}
    assert not parse_hosts("")


@pytest.mark.parametrize("text", ["https://a.example", "a.example:443", "*.example", "a b", "."])
def test_what_is_no_host_name_is_refused(text: str) -> None:
    with pytest.raises(ConfigurationError, match=r"--allowed-hosts .*tasks\.example\.com"):
        parse_hosts(text)


@pytest.mark.parametrize("host", ["127.0.0.1", "127.9.9.9", "::1", "localhost"])
def test_a_loopback_bind_needs_no_secret(host: str) -> None:
    refuse_open_bind(Address(host, 7600), is_proved=False)


@pytest.mark.parametrize("host", ["0.0.0.0", "::", "10.1.2.3", "node1.example"])  # noqa: S104
def test_an_open_bind_without_a_secret_is_refused_with_the_mend(host: str) -> None:
    with pytest.raises(ConfigurationError, match=r"--raft-bind .*openssl rand .*--secret-file"):
        refuse_open_bind(Address(host, 7600), is_proved=False)


def test_an_open_bind_with_a_secret_is_taken() -> None:
    refuse_open_bind(Address("0.0.0.0", 7600), is_proved=True)  # noqa: S104


def test_a_secret_is_read_without_the_white_space_around_it(tmp_path: Path) -> None:
    file = tmp_path / "secret"
    file.write_bytes(b"0123456789abcdef\n")

    assert read_secret(file) == b"0123456789abcdef"


def test_a_secret_that_is_too_short_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "secret"
    file.write_bytes(b"hunter2\n")

    with pytest.raises(ConfigurationError, match="holds 7 bytes"):
        read_secret(file)


def test_a_secret_file_that_is_not_there_is_said_so(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError, match="cannot be read: No such file"):
        read_secret(tmp_path / "nowhere")


def test_a_byte_order_mark_in_a_secret_is_reported(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    file = tmp_path / "secret"
    file.write_text("0123456789abcdef\n", encoding="utf-8-sig")

    assert read_secret(file) == file.read_bytes().strip(), "other nodes have the same file"
    assert "begins with a byte-order mark" in caplog.text


def test_tls_files_in_utf_16_are_refused_by_their_options(tmp_path: Path) -> None:
    authority = trustme.CA()
    issued = authority.issue_cert("node1")
    certificate, key, trusted = (str(tmp_path / name) for name in ("cert", "key", "ca"))
    issued.cert_chain_pems[0].write_to_path(certificate)
    issued.private_key_pem.write_to_path(key)
    authority.cert_pem.write_to_path(trusted)
    assert parse_tls(certificate, key, trusted) == (certificate, key, trusted)
    text = Path(certificate).read_text()

    Path(certificate).write_text(text, encoding="utf-16")

    with pytest.raises(ConfigurationError, match=r"--tls-cert, .* must be PEM files in UTF-8"):
        parse_tls(certificate, key, trusted)


def test_the_second_secret_may_be_absent_but_not_short_or_alone(tmp_path):
    file = tmp_path / "second"
    assert read_second_secret(file, b"first") is None

    file.write_text("")

    with pytest.raises(ConfigurationError, match=r"--second-secret-file .* holds 0 bytes"):
        read_second_secret(file, b"first")
    with pytest.raises(ConfigurationError, match="needs --secret-file"):
        read_second_secret(file, None)
