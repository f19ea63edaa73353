"""The URLs that users pass to clients and workers."""

from __future__ import annotations

import re

import pytest

from quorate.base.errors import ConfigurationError, NoQuorum
from quorate.client.client import Client
from quorate.client.urls import parse_urls, without_password


def test_a_url_without_a_scheme_is_http() -> None:
    assert parse_urls("127.0.0.1:5000, https://queue.example/") == (
        "http://127.0.0.1:5000",
        "https://queue.example",
    )


def test_urls_may_come_as_a_list() -> None:
    assert parse_urls(["http://a:1", "b:2/"]) == ("http://a:1", "http://b:2")


@pytest.mark.parametrize("given", ["", " , ", []])
def test_no_url_is_refused_with_one_to_write(given: str | list[str]) -> None:
    with pytest.raises(ConfigurationError, match=r"one like http://127\.0\.0\.1:5000"):
        parse_urls(given)


@pytest.mark.parametrize(
    "url",
    [
        *("ftp://a", "http://", "http://[::1", "http://a℀b", "http://a b", "http://a..b"),
        *("http://a:0", "http://a:65536", "http://a:x", f"http://{'a' * 64}.example"),
        *("a:b", "http://a?x=1"),
    ],
)
def test_a_url_that_no_client_could_use_is_refused(url: str) -> None:
    with pytest.raises(ValueError, match=re.escape(f"{url!r} is not a valid node URL")):
        Client(f"http://a:1,{url}")


def test_a_url_may_have_a_path_and_need_no_port() -> None:
    assert parse_urls("https://queue.example/quorate/") == ("https://queue.example/quorate",)


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("https://app:secret@queue.example:8443/x", "https://app:***@queue.example:8443/x"),
        ("app:secret@queue.example", "app:***@queue.example"),
        ("https://:secret@[::1]:5000", "https://:***@[::1]:5000"),
        ("https://app:s/e:c@ret@queue.example", "https://app:***@queue.example"),
        ("https://app@queue.example:8443", "https://app@queue.example:8443"),
        ("http://[::1]:5000", "http://[::1]:5000"),
    ],
)
def test_a_url_is_shown_without_its_password(url: str, shown: str) -> None:
    assert without_password(url) == shown


def test_an_invalid_url_is_reported_without_its_password() -> None:
    with pytest.raises(ConfigurationError) as error:
        parse_urls("https://app:secret@queue.example:x")

    assert "'https://app:***@queue.example:x'" in str(error.value)


async def test_a_failed_request_is_reported_without_the_password(free_port: int) -> None:
    address = f"127.0.0.1:{free_port}"
    async with Client(f"http://app:secret@{address}", patience_seconds=0.1) as client:
        with pytest.raises(NoQuorum) as error:
            await client.health()

    assert str(error.value) == f"request to http://app:***@{address} failed: connection refused"
