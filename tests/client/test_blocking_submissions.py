"""A blocking caller submits from its own thread, under the same rules as any other call."""

import asyncio
import re
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection

import pytest
import pytest_asyncio
import trustme
from aiohttp import web

from quorate import BlockingClient, InvalidRequest, OutcomeUnknown
from quorate.chaos.lab.tcp_proxy import Direction, Relay
from quorate.client import blocking_submissions, failover
from quorate.client.portal import Portal
from quorate.gateway.access.authenticator import Authenticator
from quorate.gateway.access.tls import ServerTls, TlsFiles
from quorate.gateway.app import create_app, open_app
from quorate.gateway.server.listener import serve
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.protocol.wire.ids import new_id
from tests.client.test_blocking import status_in_fork
from tests.gateway.access.test_tls import write
from tests.tokens import write_tokens
from tests.waiting import until

on_the_nodes_loop = pytest.mark.asyncio(loop_scope="module")
WARM_UP = blocking_submissions.CALLS_BEFORE_OPENING + 2
POSTED = re.compile(r'_seconds_count{method="POST",route="/tasks".* (.*)')
TRACE = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"


def warm_up(client):
    for _ in range(WARM_UP):
        client.submit("noop", queue="warm-up")
    return client


def posted(url):
    """How many submissions the node has answered over HTTP."""
    with closing(HTTPConnection(url.removeprefix("http://"))) as connection:
        connection.request("GET", "/metrics")
        return sum(map(float, POSTED.findall(connection.getresponse().read().decode())))


def stored(client, queue):
    return sorted(task["data"] for task in client.tasks(queue=queue))


class Linked:
    """A warm client behind a relay, for a test on another thread than the node's."""

    def __init__(self, relay, url):
        self.relay, self.url, self._loop = relay, url, asyncio.get_running_loop()

    def run(self, test, **options):
        def with_client():
            with BlockingClient(self.relay.address, **options) as client:
                test(warm_up(client))

        return asyncio.to_thread(with_client)

    def change(self, fault, *arguments):
        async def on_loop():
            result = fault(*arguments)
            return result and await result

        asyncio.run_coroutine_threadsafe(on_loop(), self._loop).result()


@pytest_asyncio.fixture(loop_scope="module")
async def link(url):
    relay = await Relay.start(url.removeprefix("http://"))
    yield Linked(relay, url)
    await relay.stop()


@pytest.mark.slow
@on_the_nodes_loop
async def test_a_direct_submission_gives_the_same_task_and_handle(link, queue):
    options = {"queue": queue, "meta": {"a": "é"}, "priority": "high", "delay": 3600}
    data = {"bytes": b"\0\xff", "large": 2**63, "text": "é\r\n"}

    def test(client):
        before, key = posted(link.url), new_id()
        first, second = (client.submit("a", data, idempotency_key=key, **options) for _ in "12")
        with BlockingClient(link.url, traceparent=lambda: TRACE) as cold:
            expected = cold.submit("a", data, **options).task()

        assert posted(link.url) == before + 2
        assert (first.is_duplicate, second.is_duplicate, second.id) == (False, True, first.id)
        for field in ("data", "meta", "priority", "status", "traceparent"):
            assert first.task()[field] == expected[field]

    await link.run(test, traceparent=lambda: TRACE)


@on_the_nodes_loop
async def test_a_refusal_is_the_same_and_keeps_the_connection(link):
    def test(client):
        before = posted(link.url)
        with pytest.raises(InvalidRequest) as refused:
            client.submit("a", max_attempts=-1)
        with BlockingClient(link.url) as cold, pytest.raises(InvalidRequest) as expected:
            cold.submit("a", max_attempts=-1)
        client.submit("a")

        assert str(refused.value) == str(expected.value)
        assert refused.value.errors == expected.value.errors
        assert posted(link.url) == before + 2

    await link.run(test)


@on_the_nodes_loop
@pytest.mark.parametrize("trace", ["a\r\nIdempotency-Key: b", "é", "a" * 9_000])
async def test_a_text_that_no_header_can_carry_goes_over_the_websocket(link, queue, trace):
    def test(client):
        before = posted(link.url)
        for number in range(2):
            client.submit("a", number, queue=queue)

        assert (stored(client, queue), posted(link.url)) == ([0, 1], before)

    await link.run(test, traceparent=lambda: trace)


@on_the_nodes_loop
async def test_a_url_with_a_login_uses_only_the_websocket(url):
    def test():
        before = posted(url)
        with BlockingClient(url.replace("//", "//user:password@")) as client:
            warm_up(client)

        assert posted(url) == before

    await asyncio.to_thread(test)


SUBMITTER = """
import sys
if sys.argv[2] == "gevent":
    from gevent import monkey
    monkey.patch_all()
from quorate import BlockingClient

with BlockingClient(sys.argv[1]) as client:
    for _ in range(int(sys.argv[3])):
        client.submit("noop", queue="warm-up")
"""


@pytest.mark.slow
@on_the_nodes_loop
@pytest.mark.parametrize(("sockets", "is_direct"), [("standard", True), ("gevent", False)])
async def test_only_pythons_own_sockets_are_used_directly(url, sockets, is_direct):
    def test():
        before = posted(url)
        command = [sys.executable, "-P", "-c", SUBMITTER, url, sockets, str(WARM_UP)]
        subprocess.run(command, timeout=60, check=True)

        assert (posted(url) > before) == is_direct

    await asyncio.to_thread(test)


@pytest.mark.slow
@on_the_nodes_loop
async def test_large_and_unsendable_data_are_treated_as_before(link, queue):
    large = "x" * 2_000_000

    def test(client):
        with pytest.raises(TypeError, match="a: data cannot be sent"):
            client.submit("a", object())

        assert client.data(client.submit("a", large, queue=queue).id) == large

    await link.run(test)


@on_the_nodes_loop
async def test_a_slow_answer_is_waited_for_and_not_asked_for_again(link, queue):
    def test(client):
        before = posted(link.url)
        link.change(link.relay.delay, 2 * blocking_submissions.WAIT_SECONDS, Direction.FROM_TARGET)
        handles = [client.submit("a", number, queue=queue) for number in range(2)]
        link.change(link.relay.heal)

        assert [handle.is_duplicate for handle in handles] == [False, False]
        assert (stored(client, queue), posted(link.url)) == ([0, 1], before + 2)

    await link.run(test)


@on_the_nodes_loop
async def test_an_answer_may_arrive_in_pieces(link, queue):
    def test(client):
        link.change(link.relay.throttle, 2_000, Direction.FROM_TARGET)

        assert not client.submit("a", 1, queue=queue).is_duplicate
        link.change(link.relay.heal)

    await link.run(test)


@on_the_nodes_loop
async def test_a_task_whose_answer_is_lost_is_stored_once(link, queue):
    def test(client):
        before = posted(link.url)
        link.change(link.relay.drop, Direction.FROM_TARGET)
        with ThreadPoolExecutor() as other:
            submitting = other.submit(client.submit, "a", 1, queue=queue)
            until(lambda: posted(link.url) > before)
            link.change(link.relay.reset)
            link.change(link.relay.heal)

        assert submitting.result().task()["data"] == 1
        assert stored(client, queue) == [1]

    await link.run(test)


@on_the_nodes_loop
async def test_a_lost_answer_is_never_reported_as_not_stored(link, queue, monkeypatch):
    monkeypatch.setattr(failover, "REPLY_SECONDS", 0)
    monkeypatch.setattr(failover, "PROPOSE_TIMEOUT_SECONDS", 0)

    def test(client):
        before = posted(link.url)
        link.change(link.relay.drop, Direction.FROM_TARGET)
        with ThreadPoolExecutor() as other:
            submitting = other.submit(client.submit, "a", 1, queue=queue)
            until(lambda: posted(link.url) > before)
            link.change(link.relay.stop)

        with pytest.raises(OutcomeUnknown):
            submitting.result()

    await link.run(test, patience_seconds=0.5)


@pytest.mark.slow
@on_the_nodes_loop
async def test_closing_the_client_ends_its_call_and_both_connections(link):
    def test(client):
        before, connections = posted(link.url), link.relay.connections
        link.change(link.relay.delay, 0.5, Direction.FROM_TARGET)
        with ThreadPoolExecutor() as other:
            submitting = other.submit(client.submit, "a")
            until(lambda: posted(link.url) > before)
            client.close()

        with pytest.raises(RuntimeError, match="the client is closed"):
            submitting.result()
        assert connections == 2
        until(lambda: link.relay.connections == 0)

    await link.run(test)


@pytest.mark.slow
@on_the_nodes_loop
async def test_many_threads_each_get_the_answer_to_their_own_call(link, queue):
    def test(client):
        ids = [new_id() for _ in range(200)]
        with ThreadPoolExecutor(8) as threads:
            handles = threads.map(lambda each: client.submit("a", queue=queue, id=each), ids)

        assert [handle.id for handle in handles] == ids

    await link.run(test)


@pytest.mark.slow
@on_the_nodes_loop
async def test_it_works_with_tls_a_client_certificate_and_a_token(replica, tmp_path, queue):
    authority = trustme.CA()
    server, own = (write(authority, tmp_path, name) for name in ("server", "client"))
    tokens = write_tokens(tmp_path / "tokens.toml")
    app = create_app(
        defaults=SubmitDefaults(), authenticator=Authenticator(tmp_path / "tokens.toml")
    )
    methods = []

    async def note(request, _response):
        methods.append(request.method)

    app.on_response_prepare.append(note)
    tls = ServerTls(TlsFiles(server.cert, server.key, server.ca))
    runner = await serve(app, "127.0.0.1", 0, tls=tls)
    open_app(app, replica)
    relay = await Relay.start(f"127.0.0.1:{runner.addresses[0][1]}")
    link = Linked(relay, "")
    files = {"ca_file": server.ca, "client_cert": own.cert, "client_key": own.key}

    def test():
        with BlockingClient(f"https://{relay.address}", token=tokens["submit"], **files) as client:
            warm_up(client).submit("a", 1, queue=queue)
            link.change(relay.delay, 2 * blocking_submissions.WAIT_SECONDS, Direction.FROM_TARGET)
            assert not client.submit("a", 2, queue=queue).is_duplicate
            link.change(relay.heal)
            assert relay.connections == 2

    try:
        await asyncio.to_thread(test)
    finally:
        await relay.stop()
        await runner.cleanup()
    assert methods[:2] == ["GET", "POST"]  # Only an old aiohttp sees the later submissions too.


@on_the_nodes_loop
@pytest.mark.parametrize(
    ("status", "kind"), [(200, "text/html"), (502, "text/html"), (403, "application/problem+json")]
)
async def test_a_proxy_that_passes_only_websockets_costs_one_retry(replica, queue, status, kind):
    posts = []

    @web.middleware
    async def refuse_posts(request, handler):
        if request.method != "POST":
            return await handler(request)
        posts.append(await request.read())
        return web.Response(status=status, text='{"code": "denied"}', content_type=kind)

    app = create_app(defaults=SubmitDefaults())
    app.middlewares.insert(0, refuse_posts)
    runner = await serve(app, "127.0.0.1", 0)
    open_app(app, replica)

    def test():
        with BlockingClient(f"127.0.0.1:{runner.addresses[0][1]}") as client:
            for number in range(3 * WARM_UP):
                client.submit("a", number, queue=queue)
            return stored(client, queue)

    try:
        assert await asyncio.to_thread(test) == list(range(3 * WARM_UP))
    finally:
        await runner.cleanup()
    assert len(posts) == 1


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")
def test_a_fork_does_not_read_the_answers_of_its_parent(small_cluster, queue):
    def submit_some(client):
        for _ in range(3 * WARM_UP):
            assert client.submit("a", 1, queue=queue, id=(chosen := new_id())).id == chosen

    with BlockingClient(small_cluster) as client, ThreadPoolExecutor() as other:
        in_parent = other.submit(submit_some, warm_up(client))
        status = status_in_fork(lambda: submit_some(client))
        in_parent.result()

        assert (status, len(stored(client, queue))) == (0, 6 * WARM_UP)


@pytest.mark.parametrize(
    "seconds", [blocking_submissions.WAIT_SECONDS / 3, blocking_submissions.WAIT_SECONDS * 3]
)
def test_after_ctrl_c_the_next_call_gets_its_own_answer(small_cluster, queue, seconds):
    portal, chosen = Portal("relay"), new_id()
    relay = portal.run(Relay.start(small_cluster[0].removeprefix("http://")))
    ctrl_c = threading.Timer(seconds, signal.pthread_kill, (threading.get_ident(), signal.SIGINT))

    with BlockingClient(relay.address) as client:
        warm_up(client)
        relay.drop(Direction.FROM_TARGET)
        ctrl_c.start()
        with pytest.raises(KeyboardInterrupt):
            client.submit("a", 1, queue=queue)
        portal.run(relay.heal())

        assert client.submit("a", 2, queue=queue, id=chosen).id == chosen
    until(lambda: relay.connections == 0)
    portal.close(relay.stop())
