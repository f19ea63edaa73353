"""`client.lock`, on a cluster in this process. `tests/test_lock_faults.py` has real processes.

No test waits for a ttl: each is long, and the tests move the holder's clock or the cluster's.
"""
# ruff: noqa: PT012 - A lock raises at the end of its block.

import asyncio
import contextvars
import re
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest

from quorate import (
    BlockingClient,
    Client,
    Context,
    InvalidRequest,
    LockLost,
    NotCommitted,
    OutcomeUnknown,
    task,
)
from quorate.base.system.clocks import uptime_seconds
from quorate.chaos.lab.tcp_proxy import Direction, Relay
from quorate.client import locks
from quorate.client.errors import Forbidden
from quorate.client.read_only import checking, read_only
from quorate.testing import MemoryCluster
from tests.tokens import write_tokens
from tests.waiting import until, wait_until

TTL = 600


@pytest.fixture(scope="module")
def shared_cluster():
    with MemoryCluster() as cluster:
        yield cluster


@pytest.fixture
def quorate_cluster(shared_cluster):
    """Starting a cluster takes longer than most of these tests."""
    yield shared_cluster
    shared_cluster.stop_workers()
    with BlockingClient() as client:
        client.bucket("locks").clear()


@pytest.fixture
async def client(quorate_cluster):
    async with Client(quorate_cluster.url) as client:
        yield client


@pytest.fixture
def keys(client):
    return client.bucket("locks")


@pytest.fixture
def blocking(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield client


@pytest.fixture
async def relay(quorate_cluster):
    relay = await Relay.start(quorate_cluster.url.removeprefix("http://"))
    yield relay
    await relay.stop()


@pytest.fixture
async def remote(relay):
    """A client behind the relay, which repeats no call."""
    async with Client(relay.address, patience_seconds=0) as client:
        await client.buckets()
        yield client
        await relay.heal()


@pytest.fixture
def skip(monkeypatch):
    """Moves the holder's clock forward, as a sleep of its host does."""
    skipped = []
    monkeypatch.setattr(locks, "uptime_seconds", lambda: uptime_seconds() + sum(skipped))
    return skipped.append


@pytest.fixture
def quick_renewals(monkeypatch):
    monkeypatch.setattr(locks, "RENEWALS_PER_TTL", TTL * 100)
    monkeypatch.setattr(locks, "RETRY_SECONDS", 0.01)


@pytest.fixture
def calls():
    """The names of the calls that clients send."""
    names = []
    with checking(lambda name, _body: names.append(name)):
        yield names


async def token_of(client, **options):
    async with client.lock("export", ttl=TTL, **options) as lock:
        return lock.token


async def changed(keys, version):
    (entry,) = await keys.changes({"export": version}, wait=60)
    return entry


async def withhold_renewal(relay, keys):
    """Wait until the cluster has applied a renewal whose response the relay holds back."""
    sent = asyncio.get_running_loop().create_future()

    def on_call(name, body):
        if name == "put_key" and not sent.done():
            relay.drop(Direction.FROM_TARGET)
            sent.set_result(body["if_version"])

    with checking(on_call):
        return await changed(keys, await sent)


async def test_a_waiter_gets_the_lock_after_its_release_with_a_higher_token(client, keys, calls):
    async with client.lock("export", ttl=TTL) as first:
        waiter = asyncio.create_task(token_of(client))
        await wait_until(lambda: "read_keys" in calls)
        assert not waiter.done()

    assert await waiter > first.token
    assert await keys.count() == 0


def test_threads_take_turns_with_rising_tokens(blocking):
    seen = []

    def hold(_number):
        with blocking.lock("export", ttl=TTL) as lock:
            seen.append(lock.token)
            blocking.buckets()
            seen.append(lock.token)

    with ThreadPoolExecutor(3) as threads:
        list(threads.map(hold, range(6)))

    assert (seen, len(set(seen))) == (sorted(seen), 6)


@pytest.mark.parametrize("wait", [0, timedelta(milliseconds=20)])
async def test_a_key_that_a_program_has_put_itself_keeps_a_waiter_out(client, keys, wait):
    own = await keys.put("export", {"host": 7}, if_version=0, ttl=TTL)

    with pytest.raises(TimeoutError, match=r"lock 'export': it is held by \{'host': 7\}"):
        await token_of(client, timeout=wait)

    assert await keys.delete("export", if_version=own.version)
    assert await token_of(client, timeout=wait) > own.version


async def test_the_lock_of_a_dead_holder_expires(quorate_cluster, client, caplog):
    with BlockingClient() as closed, closed.lock("export", ttl=TTL) as lock:
        closed.close()
        with pytest.raises(TimeoutError):
            await token_of(client, timeout=0)

    assert "not released, and expires within 600 s: the client is closed" in caplog.text
    quorate_cluster.advance(TTL)
    assert await token_of(client, timeout=0) > lock.token


@pytest.mark.usefixtures("quick_renewals")
async def test_renewals_keep_the_lock_and_its_token_beyond_the_ttl(
    quorate_cluster, client, keys, skip
):
    async with client.lock("export", ttl=TTL) as lock:
        token = lock.token
        for _ in range(2):
            skip(0.6 * TTL)
            quorate_cluster.advance(0.6 * TTL)
            entry = await keys.get("export")
            for _ in range(3):  # The first may have been sent before the skip.
                entry = await changed(keys, entry.version)

        assert (lock.token, lock.is_lost) == (token, False)
        assert entry.expires_at is not None

    assert await keys.count() == 0


async def test_a_holder_whose_host_has_slept_knows_of_its_loss_without_a_request(
    client, keys, skip
):
    with pytest.raises(LockLost, match=r"'export' with the token .* within its ttl of 600 s"):
        async with client.lock("export", ttl=TTL) as lock:
            skip(0.999 * TTL)  # The cluster's clock may be a little faster.
            assert lock.is_lost

    assert await keys.count() == 0


def test_a_holder_that_never_asks_learns_of_its_loss_at_the_end(blocking, skip):
    with pytest.raises(LockLost), blocking.lock("export", ttl=TTL):
        skip(TTL)


async def test_the_blocks_own_error_wins_over_a_loss(client, blocking, skip):
    with pytest.raises(KeyError):
        async with client.lock("a", ttl=TTL):
            with blocking.lock("b", ttl=TTL):
                skip(TTL)
                raise KeyError


def test_a_released_lock_is_not_lost_later(blocking, skip):
    with blocking.lock("export", ttl=TTL) as lock:
        pass

    skip(TTL)

    assert not lock.is_lost


async def test_a_release_leaves_the_next_holders_key_alone(quorate_cluster, client, keys):
    with pytest.raises(LockLost, match="has expired"):
        async with client.lock("export", ttl=TTL):
            quorate_cluster.advance(TTL)
            successor = await keys.put("export", "next", if_version=0)

    assert (await keys.get("export")).version == successor.version


@pytest.mark.usefixtures("quick_renewals")
@pytest.mark.parametrize("is_taken", [True, False])
async def test_a_renewal_neither_steals_a_key_nor_takes_a_free_one(client, keys, is_taken):
    with pytest.raises(LockLost, match="deleted or replaced"):
        async with client.lock("export", ttl=TTL) as lock:
            await (keys.put("export", "next") if is_taken else keys.delete("export"))
            await wait_until(lambda: lock.is_lost)
            await wait_until(lock._renewing.done)

    assert [each.value async for each in keys.entries()] == ["next"] * is_taken


async def test_a_key_whose_put_has_no_response_is_released(remote, relay, keys):
    relay.drop(Direction.FROM_TARGET)
    taking = asyncio.create_task(token_of(remote))
    await changed(keys, 0)

    relay.reset()
    await relay.heal()

    with pytest.raises(OutcomeUnknown):
        await taking
    assert await keys.count() == 0


async def test_a_cancel_releases_the_key_of_a_put_that_is_still_on_its_way(remote, relay):
    relay.drop(Direction.TO_TARGET)
    taking = asyncio.create_task(token_of(remote))
    await wait_until(lambda: relay.bytes_held_back(Direction.TO_TARGET))

    taking.cancel()
    await relay.heal()

    with pytest.raises(asyncio.CancelledError):
        await taking
    assert await token_of(remote, timeout=0)


async def test_a_late_response_does_not_let_a_second_holder_in(remote, relay, keys, skip):
    relay.drop(Direction.FROM_TARGET)
    taking = asyncio.create_task(token_of(remote, timeout=0))
    await changed(keys, 0)

    skip(TTL)
    await keys.put("export", "next")
    await relay.heal()

    with pytest.raises(TimeoutError, match="held by 'next'"):
        await taking


@pytest.mark.usefixtures("quick_renewals")
async def test_a_renewal_without_a_response_keeps_the_lock(remote, relay, keys):
    async with remote.lock("export", ttl=TTL) as lock:
        unanswered = await withhold_renewal(relay, keys)

        relay.reset()
        await relay.heal()

        assert (await changed(keys, unanswered.version)).value == unanswered.value
        assert not lock.is_lost


@pytest.mark.usefixtures("quick_renewals")
async def test_a_release_finds_the_version_of_a_renewal_without_a_response(remote, relay, keys):
    async with remote.lock("export", ttl=TTL):
        await withhold_renewal(relay, keys)
        relay.reset()
        await relay.heal()

    assert await keys.count() == 0


def test_a_release_that_has_read_its_key_still_deletes_only_that_version(blocking, calls):
    def replace_after_read(name, _body):
        if name == "delete_key" and "read_keys" in calls:
            keys.put("export", "next")

    with BlockingClient() as other:
        keys = other.bucket("locks")
        with pytest.raises(LockLost), checking(replace_after_read), blocking.lock("export"):
            keys.put("export", keys.get("export").value)  # As a renewal without a response does.
            calls.clear()

        assert keys.get("export").value == "next"


@pytest.mark.usefixtures("quick_renewals")
async def test_a_renewal_without_a_response_does_not_extend_the_holders_time(
    remote, relay, keys, skip
):
    """The put that finds its version is refused, and may come much later."""
    with pytest.raises(LockLost):
        async with remote.lock("export", ttl=TTL) as lock:
            unanswered = await withhold_renewal(relay, keys)
            skip(0.6 * TTL)

            def refuse_next_renewal(name, body):
                if name == "put_key" and body["if_version"] == unanswered.version:
                    refused.set()
                    raise NotCommitted("the cluster is down")

            refused = asyncio.Event()
            with checking(refuse_next_renewal):
                relay.reset()
                await relay.heal()
                await refused.wait()
                skip(0.6 * TTL)
                assert lock.is_lost


async def test_a_release_without_a_response_does_not_fail_the_block(remote, relay, keys, caplog):
    async def reset_after_release(version):
        await changed(keys, version)
        relay.reset()

    async with remote.lock("export", ttl=TTL) as lock:
        relay.drop(Direction.FROM_TARGET)
        resetting = asyncio.create_task(reset_after_release(lock.token))

    await resetting
    assert "the lock 'export' was not released" in caplog.text


@pytest.mark.usefixtures("quick_renewals")
async def test_an_outage_that_outlasts_the_ttl_loses_the_lock(remote, relay, calls, skip):
    with pytest.raises(LockLost) as raised:
        async with remote.lock("export", ttl=TTL) as lock:
            relay.refuse()
            relay.reset()
            calls.clear()
            await wait_until(lambda: len(calls) > 2)
            assert not lock.is_lost
            skip(TTL)

    assert isinstance(raised.value.__cause__, NotCommitted | OutcomeUnknown)


async def test_a_cancelled_holder_releases_the_lock(client, keys):
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(None) as limit, client.lock("export", ttl=TTL):
            limit.reschedule(0)
            await asyncio.Event().wait()

    assert await keys.count() == 0


def test_ctrl_c_during_the_put_leaves_no_lock(blocking):
    def interrupt(name, _body):
        if name == "put_key":
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    blocking.buckets()
    with pytest.raises(KeyboardInterrupt), checking(interrupt), blocking.lock("export", ttl=TTL):
        until(lambda: False, "the interrupt")

    assert blocking.buckets() == []


async def test_a_holder_that_takes_its_lock_again_gets_an_error(client, blocking):
    async with client.lock("export", ttl=TTL):
        with pytest.raises(RuntimeError, match="'export' is not reentrant"):
            await token_of(client, timeout=5)

    with (
        blocking.lock("export", ttl=TTL),
        blocking.lock("other", ttl=TTL),
        pytest.raises(RuntimeError, match="not reentrant"),
    ):
        blocking.lock("export", timeout=5).__enter__()


def test_a_thread_that_serves_two_requests_waits_in_the_second(blocking):
    """FastAPI runs each half of a dependency on any thread, with the variables of its request."""
    first, second = blocking.lock("export", ttl=TTL), blocking.lock("export", timeout=0)

    contextvars.Context().run(first.__enter__)
    with pytest.raises(TimeoutError, match="held by"):
        contextvars.Context().run(second.__enter__)
    first.__exit__(None, None, None)


async def test_a_branch_that_waits_for_the_lock_around_it_gets_a_warning(client, caplog):
    async with client.lock("export", ttl=TTL):
        with pytest.raises(TimeoutError):
            await asyncio.gather(token_of(client, timeout=0))

    assert "waiting for the lock 'export' inside the block that holds it" in caplog.text


def test_a_lock_object_serves_one_block(blocking):
    lock = blocking.lock("export", ttl=TTL)
    with pytest.raises(RuntimeError, match="has no token before"):
        _ = lock.token

    with lock:
        with pytest.raises(RuntimeError, match="already used"), lock:
            pass
        assert blocking.bucket("locks").count() == 1


FORKING = """
import os, sys
from quorate import BlockingClient, LockLost

client = BlockingClient(sys.argv[1])
try:
    with client.lock("export", ttl=600) as lock:
        if os.fork():
            os.wait()
            print("parent", lock.is_lost, client.bucket("locks").count())
except LockLost as error:
    print(error)
"""


@pytest.mark.slow
def test_a_forked_process_neither_holds_nor_releases_its_parents_lock(quorate_cluster):
    command = [sys.executable, "-Wignore::DeprecationWarning", "-c", FORKING, quorate_cluster.url]

    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

    assert (done.stdout.partition("lost: ")[2], done.stderr) == (
        "it belongs to the process from which this one was forked\nparent False 1\n",
        "",
    )


@pytest.mark.parametrize(
    ("arguments", "error", "message"),
    [
        ({"name": 7}, TypeError, "name must be a text, not 7"),
        ({"ttl": None}, TypeError, "ttl must be seconds or a timedelta, not None"),
        ({"ttl": True}, TypeError, "ttl must be seconds or a timedelta, not True"),
        ({"ttl": 0.5}, ValueError, "ttl must be from 1 to 86,400 seconds, not 0.5"),
        ({"ttl": float("nan")}, ValueError, "ttl must be from 1 to 86,400 seconds, not nan"),
        ({"ttl": timedelta(days=2)}, ValueError, "86,400 seconds, not datetime.timedelta(days=2)"),
        ({"timeout": "1"}, TypeError, "timeout must be seconds or a timedelta, not '1'"),
    ],
)
def test_a_wrong_argument_is_named(arguments, error, message):
    with pytest.raises(error, match=re.escape(message)):
        Client().lock(**{"name": "export"} | arguments)


def test_a_name_must_be_a_valid_key(blocking):
    with (
        pytest.raises(InvalidRequest, match=r"1 to 256 characters .* not '\.\.'"),
        blocking.lock(".."),
    ):
        pass


def test_a_token_needs_the_role_store(tmp_path, calls):
    tokens = write_tokens(tmp_path / "tokens")
    with (
        MemoryCluster(tokens_file=tmp_path / "tokens"),
        BlockingClient(token=tokens["read"]) as client,
        pytest.raises(Forbidden, match="store"),
        client.lock("export"),
    ):
        pass

    assert calls == ["put_key"]


def test_a_read_only_process_takes_no_lock(blocking, caplog):
    with read_only("of a check"), pytest.raises(NotCommitted, match="because of a check"):
        blocking.lock("export").__enter__()

    assert (blocking.buckets(), caplog.text) == ([], "")


@pytest.mark.slow
@pytest.mark.usefixtures("quick_renewals")
def test_a_workflow_locks_inside_a_step_and_nowhere_else(quorate_cluster, blocking):
    def export():
        with blocking.lock("export", ttl=TTL) as lock:
            return lock.token

    @task("export", max_attempts=1)
    async def workflow(context: Context):
        await context.step("plain", export)
        await context.step("async", token_of, Client())
        await token_of(Client())

    quorate_cluster.serve(workflow)
    handle = workflow.submit()

    with pytest.raises(RuntimeError, match="the lock 'export' is taken outside a step"):
        quorate_cluster.run_until_idle()
    assert [each["status"] for each in handle.steps()] == ["completed"] * 2


@pytest.mark.slow
@pytest.mark.usefixtures("quick_renewals")
def test_a_lock_around_steps_gets_a_warning_and_adds_no_step(quorate_cluster, blocking):
    @task("export", max_attempts=1)
    async def workflow(context: Context):
        async with Client().lock("export", ttl=TTL):
            await context.sleep("pause", 3_600)

    quorate_cluster.serve(workflow)
    handle = workflow.submit()
    quorate_cluster.run_until_idle()
    until(lambda: not blocking.buckets())
    quorate_cluster.advance(3_600)

    assert handle.status() == "completed"
    assert len(handle.steps()) == 1
    assert "the lock 'export' is taken outside a step" in handle.task()["warnings"][0]
