"""Errors, tracebacks and log lines leave a worker without secrets."""

import json
import logging
import socket
import traceback
import tracemalloc
import urllib.request
from itertools import product
from urllib.parse import quote_plus, urlsplit

import httpx
import psycopg
import psycopg2
import pytest
import requests

from quorate import Encrypted, Retry, middleware, scrubber, task
from quorate.conversion.scrubbing import REPORTED_BYTES_MIN, RunSecrets, scrubbed
from quorate.worker.exceptions import describe
from tests.encryption import bank
from tests.encryption.judge import MARKER, shows

pytestmark = pytest.mark.slow

ODD = 'pä\'s "w"\n/ö'
LONG = "".join(f"{number}x" for number in range(300))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("postgres://app:p@ss@db:5432/shop", "postgres://app:***@db:5432/shop"),
        ("postgres://app:12/a/b@db:5432/shop", "postgres://app:***@db:5432/shop"),
        ("'https://ada:a/b@example.com/c'", "'https://ada:***@example.com/c'"),
        ('invalid integer value "ten" for connection option "connect_timeout"', None),
        ("failed to resolve host 'db': Name or service not known", None),
        ("failed to resolve host 'ss@db': Name or service not known", "failed to resolve host ***"),
        ("redis://:secret@cache", "redis://:***@cache"),
        ("'https://abc@example.com/a'", "'https://***@example.com/a'"),
        ("url: /v1?page=2&api_key=abc&q=1 failed", "url: /v1?page=2&api_key=***&q=1 failed"),
        ("/a?X-Amz-Signature=abc#access_token=d", "/a?X-Amz-Signature=***#access_token=***"),
        ("/a?auth%5Btoken%5D=abc&q%5B0%5D=1", "/a?auth%5Btoken%5D=***&q%5B0%5D=1"),
        ("/a?user[password]=a&key[]=b&auth[id]=c", "/a?user[password]=***&key[]=***&auth[id]=***"),
        ("/a?api%20key=abc&amp;token=d", "/a?api%20key=***&amp;token=***"),
        ("to %2Fb%3Fuser%255Bkey%255D%3Dabc", "to %2Fb%3Fuser%255Bkey%255D%3D***"),
        ("the header value is missing", None),
        ("h=<CIMultiDictProxy('X': 'a)b')>, u=1", "h=<CIMultiDictProxy(***)>, u=1"),
        ("h=<CIMultiDict('X': 'cut o…", "h=<CIMultiDict(***"),
        ("http://example.com:80/ada@example.com?keyword=a key=b", None),
    ],
)
def test_requests_lose_their_passwords_tokens_and_headers(text, expected):
    assert scrubbed(text) == (expected or text)


def shown_of(error):
    """What the cluster stores of *error*, and what a log may show."""
    texts = [*traceback.format_exception(error), repr(error), repr(repr(error))]
    return repr(describe(error)) + "".join(map(scrubbed, texts))


def with_urllib(url, headers):
    urllib.request.urlopen(urllib.request.Request(url, headers=headers))  # noqa: S310


@pytest.mark.parametrize(
    ("get", "value"),
    [
        *product([httpx.get, requests.get, with_urllib], ["Bearer hunter2\n", "'\"\r\nhunter2"]),
        *product([httpx.get, requests.get, with_urllib], ["Bearer hunter2€"]),
        (requests.get, ("hunter2",)),
    ],
)
def test_a_header_that_a_library_refuses_is_masked(get, value):
    with socket.create_server(("127.0.0.1", 0)) as server:
        url = "http://{}:{}".format(*server.getsockname())
        with pytest.raises(Exception, check=lambda error: "hunter2" in repr(error)) as raised:
            get(url, headers={"Authorization": value})

    assert "hunter2" not in shown_of(raised.value)
    assert type(raised.value).__name__ in shown_of(raised.value)


def port_of(url):
    return urlsplit(url).port


@pytest.mark.parametrize(
    ("use", "scheme", "password"),
    [
        *product(
            [psycopg.connect, psycopg2.connect],
            ["postgresql", "postgresql+psycopg"],
            ["hunter2/a", "hunter2%zz", "hunter2%00", "a/b?hunter2", "a/b?hunter2="],
        ),
        (psycopg.connect, "postgresql", "hunter2 a"),
        (psycopg.connect, "postgresql+psycopg", "hunter2 a"),
        (psycopg.connect, "postgresql+psycopg", "hunter2="),
        (port_of, "redis", "hunter2/a"),
    ],
)
def test_a_password_that_breaks_its_url_is_masked(use, scheme, password):
    # The user's name is an address too, because a parser may take it for the host.
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with pytest.raises(Exception, match="hunter2") as raised:
            use(f"{scheme}://127.0.0.1:{password}@127.0.0.1:{closed.getsockname()[1]}/shop")

    assert "hunter2" not in shown_of(raised.value)


@pytest.mark.parametrize(
    ("value", "text", "expected"),
    [
        (ODD, f"{ODD!r} {json.dumps(ODD)} {quote_plus(ODD)}", "'***' \"***\" ***"),
        (LONG, f"<{LONG[:24]}...{LONG[-23:]}>", "<***...***>"),
        (
            {"code": 123, "Ada": [b"\xff\x00"]},
            r"code 123 1234 Ada \xff\x00",
            "code *** 1234 *** ***",
        ),
        (["", "a", True], "a True", "a True"),
    ],
    ids=["escaped", "shortened", "nested", "too short"],
)
@pytest.mark.parametrize("others", [0, 300], ids=["few values", "many"])
def test_decrypted_values_are_masked_as_messages_quote_them(value, text, expected, others):
    secrets = RunSecrets()
    secrets.add([value, *(f"other{number}" for number in range(others))])

    assert secrets.scrub(text) == expected


def test_a_line_is_not_searched_for_each_of_many_values():
    class Line(str):
        __slots__ = ()

        def __contains__(self, part):
            searched.append(part)
            return super().__contains__(part)

    secrets, searched = RunSecrets(), []
    secrets.add([{"mail": f"u{number}@x.de", "code": number} for number in range(1_000)])

    assert secrets.scrub(Line("sent 777 to u777@x.de, 7777")) == "sent *** to ***, 7777"
    assert len(searched) < 10


def test_an_endless_stream_is_masked_in_bounded_memory():
    secrets = RunSecrets()
    secrets.add("the data")
    tracemalloc.start()
    try:
        for number in range(20 * REPORTED_BYTES_MIN // 50_000):
            secrets.reporting().add([f"row{number}", f"{number:50000}"])
        held = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()

    assert held < 3 * REPORTED_BYTES_MIN
    assert secrets.scrub(f"the data, row{number}") == "***, ***"


@pytest.mark.parametrize("handler", bank.FAILING, ids=lambda each: each.name)
def test_no_failure_shows_a_secret(quorate_cluster, client, caplog, handler):
    quorate_cluster.serve(handler)

    handle = handler.submit(MARKER, " sk-live ?token=hunter2")
    ended = handle.ended(timeout=60)

    assert "declined '*** [key] ?token=***'" in ended["error"]
    records = [vars(each) for each in caplog.records]
    left = str([ended | {"data": None}, handle.steps(), client.task_events(handle.id), records])
    assert [each for each in (MARKER, "sk-live", "hunter2") if each in left + caplog.text] == []


def test_a_step_masks_its_encrypted_argument(quorate_cluster):
    def log_in(password: Encrypted[str]):
        raise Retry(f"wrong: {password}")

    @task("flow", max_attempts=1)
    async def flow(context):
        await context.step("log in", log_in, MARKER)

    quorate_cluster.serve(flow)
    handle = flow.submit()

    assert "wrong: ***" in handle.ended(timeout=60)["error"]
    assert not shows(handle.steps())


def logs(text):
    logging.getLogger("bank").warning("scrubbing")
    return text.replace(MARKER, "gone")


@pytest.mark.parametrize(
    ("function", "expected"),
    [(logs, "gone"), (lambda text: {}[text], "raised KeyError"), (len, "returned int")],
)
def test_a_scrubber_covers_middleware_and_withholds_if_broken(quorate_cluster, function, expected):
    @middleware
    def broken(_context):
        raise ValueError(MARKER)
        yield

    quorate_cluster.serve(bank.fail_on_loop, middleware=[broken, scrubber(function)])

    ended = bank.fail_on_loop.submit("x").ended(timeout=60)

    assert expected in ended["error"]
    assert not shows(ended)
