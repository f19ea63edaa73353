"""A function keeps its `step_key` in a retry if it may have had its effect."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib import import_module
from types import SimpleNamespace

import pytest

from quorate import GiveUp, StepFailed, middleware, task
from quorate.worker.steps.running.uncertainty import is_uncertain
from tests.worker.steps.trail import settle, started

PATIENCE = {"silent": 0.05}  # The timeout in seconds, if it is not a long one.


class Bank(BaseHTTPRequestHandler):
    """The last part of the path says how it answers."""

    def do_GET(self):
        how = self.path.rpartition("/")[2]
        if how == "silent":
            with contextlib.suppress(OSError):
                self.rfile.read(1)  # Until the client gives up.
        elif how != "hangs-up":
            self.send_response(200 if how == "breaks-off" else int(how))
            self.send_header("Content-Length", "9" if how == "breaks-off" else "0")
            self.end_headers()

    def log_message(self, *_given):
        pass


@pytest.fixture(scope="module")
def bank():
    with ThreadingHTTPServer(("127.0.0.1", 0), Bank) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def by_urllib(url, timeout):
    request = import_module("urllib.request")
    try:
        with request.build_opener(request.ProxyHandler({})).open(url, timeout=timeout) as response:
            response.read()
    except request.HTTPError as error:
        error.close()
        raise


def by_requests(url, timeout):
    with pytest.importorskip("requests").Session() as session:
        session.trust_env = False
        session.get(url, timeout=timeout).raise_for_status()


def by_httpx(url, timeout):
    pytest.importorskip("httpx").get(url, timeout=timeout, trust_env=False).raise_for_status()


def by_urllib3(url, timeout):
    urllib3 = pytest.importorskip("urllib3")
    retries = urllib3.Retry(0, status_forcelist=(402, 500, 502, 504))
    with urllib3.PoolManager() as pool:
        pool.request("GET", url, timeout=timeout, retries=retries)


def by_aiohttp(url, timeout):
    aiohttp = pytest.importorskip("aiohttp")

    async def get():
        session = aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(timeout))
        async with session, session.get(url, raise_for_status=True) as response:
            await response.read()

    asyncio.run(get())


def by_botocore(url, timeout):
    address, _, how = url.rpartition("/")
    config = pytest.importorskip("botocore.config").Config(
        read_timeout=timeout,
        retries={"total_max_attempts": 1},
        signature_version=import_module("botocore").UNSIGNED,  # It then looks for no credentials.
        proxies={},
    )
    session = import_module("botocore.session").get_session()
    client = session.create_client("s3", "us-east-1", endpoint_url=address, config=config)
    with contextlib.closing(client):
        client.get_object(Bucket="bank", Key=how)["Body"].read()


@pytest.mark.slow
@pytest.mark.parametrize(
    "call", [by_urllib, by_requests, by_httpx, by_urllib3, by_aiohttp, by_botocore]
)
def test_the_errors_of_real_libraries_are_recognised(bank, call):
    expected = dict.fromkeys(("silent", "hangs-up", "breaks-off", "502", "504"), True)
    expected |= {"402": False, "500": False}
    found = {}

    for how in expected:
        try:
            call(f"{bank}/{how}", PATIENCE.get(how, 30))
        except Exception as error:  # noqa: BLE001 - Each library has its own.
            found[how] = is_uncertain(error)

    assert found == expected


class SdkError(Exception):
    def __init__(self, **attributes):
        vars(self).update(attributes)


class RpcError(Exception):
    """As gRPC has it."""

    def code(self):
        return SimpleNamespace(name=self.args[0])


class BrokenError(Exception):
    @property
    def response(self):
        raise RuntimeError


def chained(**links):
    error = ValueError()
    for name, other in links.items():
        setattr(error, f"__{name}__", other or error)
    return error


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (SdkError(status_code=503), True),
        (SdkError(status="failed", http_status=502), True),
        (SdkError(response=SimpleNamespace(status_code=504)), True),
        (SdkError(status_code=402), False),
        (RpcError("DEADLINE_EXCEEDED"), True),
        (RpcError("INVALID_ARGUMENT"), False),
        (chained(cause=BrokenPipeError()), True),
        (chained(context=socket.timeout()), True),  # noqa: UP041 - As libraries raise it.
        (chained(cause=None), False),
        (chained(context=StepFailed("charge#1", error="TimeoutError")), False),
        (ExceptionGroup("", [KeyError(), chained(cause=TimeoutError())]), True),
        (BrokenError(), False),
    ],
)
def test_attributes_causes_and_groups_count(error, expected):
    assert is_uncertain(error) == expected


@pytest.mark.slow
@pytest.mark.parametrize(
    ("errors", "gives_up", "is_kept"),
    [
        ((TimeoutError, TimeoutError), False, True),
        ((TimeoutError, ValueError), False, True),
        ((ValueError, ValueError), False, False),
        ((ConnectionResetError,), True, True),
    ],
)
def test_a_retry_keeps_the_key_if_any_attempt_was_uncertain(
    quorate_cluster, errors, gives_up, is_kept
):
    keys, left = set(), list(errors)

    @task("flow", max_attempts=2)
    async def flow(context):
        def charge():
            keys.add(context.step_key)
            if left:
                raise left.pop(0)

        await context.step("charge", charge)

    @middleware
    def replacing(_context):
        try:
            yield
        except OSError:
            raise GiveUp("no more") from None

    handle = started(quorate_cluster, flow, middleware=[replacing] * gives_up)
    answer = handle.retry()
    settle(quorate_cluster)

    assert (handle.status(), len(keys)) == ("completed", 1 if is_kept else 2)
    assert answer.get("new_keys") == (None if is_kept else ["charge#1"])
