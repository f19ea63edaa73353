"""The file of `--tokens-file`: what it may contain, and the messages about mistakes."""

from __future__ import annotations

import logging
import re
from pathlib import Path

import pytest

from quorate.base.errors import ConfigurationError
from quorate.gateway.access.authenticator import Authenticator
from quorate.gateway.access.grants import Grant
from quorate.gateway.access.roles import Role
from quorate.gateway.access.tokens import (
    TOKENS_MAX,
    KnownTokens,
    Token,
    digest_of,
    format_token,
    new_token,
    read,
)

DIGEST = digest_of("a").hex()
VALID = f'[[token]]\nname = "app"\nsha256 = "{DIGEST}"\nroles = ["read", "submit"]\n'


def test_a_token_is_read_as_it_was_described() -> None:
    token = Token(
        "app", digest_of(new_token()), (Grant((Role.SUBMIT, Role.READ), ("billing.*", "mail")),)
    )

    assert read(format_token(token)).tokens == (token,)


def test_no_two_tokens_are_the_same() -> None:
    assert len({new_token() for _ in range(100)}) == 100


def test_only_the_token_itself_is_found() -> None:
    (token,) = read(VALID).tokens
    known = KnownTokens((token,))

    assert known.find("a") == token
    assert known.find("b") is None
    assert known.find(DIGEST) is None


def test_two_tokens_may_share_a_name_while_one_replaces_the_other() -> None:
    other = VALID.replace(DIGEST, digest_of("b").hex())

    assert [token.name for token in read(VALID + other).tokens] == ["app", "app"]


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("[[token]", "not valid TOML"),
        ("users = 1", "unknown name 'users': use only [[token]]"),
        ("token = 1", "token: must be tables"),
        (VALID + VALID, "tokens 1 and 2 have the same sha256"),
        ('[[token]]\nname = "a"', "token 1: sha256 is missing"),
        (VALID + "role = 1", "token 1: unknown field 'role': the fields are name, sha256"),
        (VALID.replace('"app"', '"an app"'), "token 1: name: must be 1 to 128 letters"),
        (VALID.replace(DIGEST, "quorate_abc"), "sha256 of app: must be the 64 hexadecimal digits"),
        (VALID.replace('"submit"', '"write"'), "roles of app: each must be one of monitor, read"),
        (VALID.replace('["read", "submit"]', "[]"), "roles of app: must be a list of 1 to 100"),
        (VALID + 'queues = ["a b"]', "queues of app: 'a b' is not the name of a queue"),
        (VALID + "queues = [1]", "queues of app: 1 is not the name of a queue"),
        (VALID + "queues = []", "queues of app: must be a list of 1 to 100"),
        (
            VALID.replace('"submit"', '"admin"') + 'queues = ["a"]',
            "queues of app: not allowed with the role admin",
        ),
        ("[[token]]\n" * (TOKENS_MAX + 1), "it has 1,001 tokens, the limit is 1,000"),
    ],
)
def test_a_mistake_is_named_without_the_digest(text: str, says: str) -> None:
    with pytest.raises(ConfigurationError, match=re.escape(says)) as raised:
        read(text)

    assert "quorate_abc" not in str(raised.value)
    assert DIGEST not in str(raised.value)


def test_a_node_does_not_start_with_a_broken_file(tmp_path: Path) -> None:
    path = tmp_path / "tokens.toml"

    with pytest.raises(ConfigurationError, match=r"--tokens-file .*No such file"):
        Authenticator(path)
    path.write_bytes(b"\xff")
    with pytest.raises(ConfigurationError, match="is not UTF-8"):
        Authenticator(path)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_is_read_as_windows_saves_it(tmp_path: Path, encoding: str) -> None:
    path = tmp_path / "tokens.toml"
    path.write_text(VALID, encoding=encoding, newline="\r\n")

    assert not Authenticator(path).is_open


def test_a_broken_change_keeps_the_old_tokens_and_is_logged(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    path = tmp_path / "tokens.toml"
    path.write_text(VALID)
    authenticator = Authenticator(path)

    path.write_text(VALID + "[[token")
    authenticator.refresh()
    authenticator.refresh()

    assert [(record.levelname, record.message.partition(": ")[2]) for record in caplog.records] == [
        ("ERROR", caplog.records[0].message.partition(": ")[2])
    ]
    assert "the former content is still used" in caplog.text

    path.write_text("")
    authenticator.refresh()

    assert caplog.records[-1].message == "--tokens-file was read again"
