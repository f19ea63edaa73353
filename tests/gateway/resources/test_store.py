"""The store over HTTP, and through both clients."""

import asyncio
from contextlib import aclosing
from datetime import UTC, datetime, timedelta
from urllib.parse import quote

import pytest
import pytest_asyncio
from yarl import URL

from quorate import (
    BlockingClient,
    Bucket,
    Client,
    InvalidRequest,
    RequestRefused,
    WriteConflict,
    Written,
)
from quorate.base.values.constants import KEY_CHARACTERS_MAX
from quorate.conversion.results import of_function
from tests.gateway.calls import call
from tests.gateway.conftest import serve_replica
from tests.gateway.proxy.test_proxy import proxied
from tests.waiting import wait_until

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.usefixtures("http")]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client(url):
    async with Client(url) as client:
        yield client


@pytest.fixture
def bucket(client, queue):
    return client.bucket(queue)


async def watched(http, count, headers=None):
    """Wait until readers wait for *count* keys."""

    async def is_watched():
        async with http.get("/metrics", headers=headers) as answer:
            return f"quorate_store_watched_keys {count}.0" in await answer.text()

    await wait_until(is_watched, what=f"{count} watched keys")


async def test_lingering_puts_are_stored_although_no_other_write_follows(client, bucket, queue):
    for number in range(10):
        await client.submit("unserved", queue=queue)
        assert (await bucket.put(str(number), number, linger=True)).count == number + 1


async def test_a_lock_has_one_holder_and_the_next_gets_a_higher_version(bucket):
    first = await bucket.put("lock", "ann", if_version=0)

    with pytest.raises(WriteConflict, match=rf"'lock' .* has version {first.version}, not 0"):
        await bucket.put("lock", "bob", if_version=0)

    assert first == Written(stored=True, version=first.version, count=1, value="ann")
    assert await bucket.delete("lock", if_version=first.version)
    assert (await bucket.put("lock", "bob", if_version=0)).version > first.version


@pytest.mark.parametrize(
    "write",
    [
        lambda bucket, _: bucket.put("k", "new"),
        lambda bucket, version: bucket.put("k", "new", if_version=version + 1),
        lambda bucket, version: bucket.delete("k", if_version=version + 1),
        lambda bucket, _: bucket.delete("k", if_version=0),
    ],
)
async def test_a_write_that_changes_nothing_raises_with_the_present_state(bucket, write):
    version = (await bucket.put("k", "private", final=True)).version

    with pytest.raises(WriteConflict) as raised:
        await write(bucket, version)

    assert (raised.value.version, raised.value.value) == (version, "private")
    assert "private" not in str(raised.value)
    assert (await bucket.get("k")).version == version


async def test_deleting_a_missing_key_raises_only_if_a_version_was_expected(bucket):
    assert [await bucket.delete("k", if_version=each) for each in (None, 0)] == [False, False]
    with pytest.raises(WriteConflict, match="is missing"):
        await bucket.delete("k", if_version=7)


async def test_a_step_that_has_saved_a_conflict_as_its_result_replays_it_as_false():
    saved = {"stored": False, "version": 7, "count": 1, "value": "ann"}

    replayed = of_function(Bucket.put).read(saved)

    assert (replayed, bool(replayed)) == (Written(**saved), False)


async def test_a_repeated_put_learns_that_it_won_even_if_the_key_is_gone(http, bucket):
    path, body = f"/store/{bucket.name}/lock", {"value": 1, "if_version": 0, "id": "mine"}
    first = await call(http, "PUT", path, **body)
    assert await call(http, "DELETE", path) == (200, {"deleted": True, "count": 0})

    assert first[1]["stored"]
    assert await call(http, "PUT", path, **body) == first
    assert (await call(http, "GET", path))[1]["code"] == "key_unknown"


@pytest.mark.parametrize("key", ["a/b", "{x}", "a b?c#d", "%2F", "ü" * 256, "007", "../x"])
async def test_any_text_is_the_same_key_over_http_and_in_the_client(url, bucket, key):
    await bucket.put(key, {"raw": b"\0"})

    path = URL(f"/store/{bucket.name}/{quote(key, safe='')}", encoded=True)
    async with proxied(url) as proxy:
        _, entry = await call(proxy, "GET", path)

    assert (entry["key"], entry["value"]) == (key, {"raw": {"$bytes": "AA=="}})


async def test_an_entry_has_its_options_and_may_have_the_value_none(bucket):
    await bucket.put("a", None, ttl=timedelta(hours=2), evictable=True, final=True)

    entry = await bucket.get("a")

    assert (entry.value, entry.evictable, entry.final) == (None, True, True)
    assert timedelta(hours=1) < entry.expires_at - datetime.now(UTC) < timedelta(hours=3)
    assert await bucket.get("b", wait=0.01) is None


async def test_a_get_waits_for_another_version_or_returns_the_present_one(http, bucket):
    path = f"/store/{bucket.name}/a?version={(await bucket.put('a', 1)).version}"
    assert (await call(http, "GET", f"{path}&wait=0.01"))[1]["value"] == 1
    waiting = asyncio.create_task(call(http, "GET", f"{path}&wait=60"))
    await watched(http, 1)

    await bucket.put("a", 2)

    assert (await asyncio.wait_for(waiting, 30))[1]["value"] == 2


async def test_a_watch_begins_with_the_present_and_goes_on_at_another_node(replica, url, bucket):
    await bucket.put("a", 1)
    leaving = await serve_replica(replica)
    async with (
        Client([f"http://127.0.0.1:{leaving.addresses[0][1]}", url]) as client,
        aclosing(client.bucket(bucket.name).watch("a", "b")) as watch,
    ):
        seen = [await anext(watch), await anext(watch)]
        waiting = asyncio.ensure_future(anext(watch))
        await leaving.cleanup()
        await bucket.put("b", 2)
        seen += [await waiting]
        await bucket.delete("a")
        seen += [await anext(watch)]

    assert [(each.key, each.value) for each in seen] == [
        ("a", 1),
        ("b", None),
        ("b", 2),
        ("a", None),
    ]


@pytest.mark.slow
async def test_more_keys_than_one_request_takes_are_watched_listed_and_cleared(http, bucket):
    keys = [f"k{number:04}" for number in range(1_001)]
    waiting = asyncio.create_task(bucket.changes(dict.fromkeys(keys, 0), wait=60))
    await watched(http, len(keys))
    await bucket.put(keys[-1], 1)
    assert [entry.key for entry in await waiting] == keys[-1:]
    await watched(http, 0)

    written = await asyncio.gather(*(bucket.put(key, 1) for key in keys[:-1]))

    assert sorted(each.count for each in written) == list(range(2, 1_002))
    assert [entry.key async for entry in bucket.entries()] == keys
    assert list(await bucket.get_many([*keys, "missing"])) == keys
    await bucket.clear()
    assert await bucket.count() == 0


@pytest.mark.slow
async def test_large_values_are_read_in_several_responses(http, bucket):
    values = {key: key * 1_000_000 for key in "abcdef"}
    for key, value in values.items():
        await bucket.put(key, value)

    assert {key: each.value for key, each in (await bucket.get_many(values)).items()} == values
    assert {each.key: each.value async for each in bucket.entries()} == values
    _, page = await call(http, "GET", f"/store/{bucket.name}?values=false")
    assert [(each["value"], each["bytes"]) for each in page["entries"]] == [(None, 1_000_005)] * 6
    with pytest.raises(RequestRefused, match="value has 1,048,581 bytes, the limit is 1,048,576"):
        await bucket.put("g", "g" * (1 << 20))


@pytest.mark.parametrize(
    ("field", "wrong"),
    [
        ("key", ""),
        ("key", ".."),
        ("key", "a\n"),
        ("key", "a" * 257),
        ("ttl", 0),
        ("if_version", -1),
        ("bucket", "a b"),
    ],
)
async def test_an_error_names_the_wrong_field(client, field, wrong):
    with pytest.raises(InvalidRequest, match=f"{field}.* must be"):
        await client.call("put_key", {"bucket": "b", "key": "k", "value": 1, field: wrong})


async def test_events_name_the_key_and_an_idle_cluster_expires_it(client, bucket):
    await bucket.put("a", 1, ttl=0.01)

    async with aclosing(client.events(queue=bucket.name, from_oldest=True)) as events:
        seen = [await anext(events), await anext(events)]

    assert [(each["kind"], each["key"], each["error"]) for each in seen] == [
        ("key_stored", "a", None),
        ("key_expired", "a", None),
    ]


async def test_a_blocking_bucket_outlives_the_name_of_its_client(url, client, queue):
    def work():
        bucket = BlockingClient(url).bucket(queue)
        bucket.put("a", [1])
        return bucket.get("a").value, next(bucket.watch("a")).value, len([*bucket.entries()])

    assert await asyncio.to_thread(work) == ([1], [1], 1)
    assert {"name": queue, "count": 1, "bytes": 2} in await client.buckets()


async def test_a_cursor_can_be_pasted_into_a_url(bucket, http):
    keys = sorted(["a+b", "a b", "a&b", "a#b", "a%41", "😀" * KEY_CHARACTERS_MAX, "😁"])
    for key in keys:
        await bucket.put(key, 1)

    cursor = ""
    for key in keys:
        _, page = await call(http, "GET", f"/store/{bucket.name}?limit=1{cursor}")
        assert [entry["key"] for entry in page["entries"]] == [key]
        cursor = f"&cursor={page['next']}"


@pytest.mark.parametrize("key", [5, None, ["a"]])
async def test_each_method_names_a_key_that_is_no_text(bucket, key):
    reads = bucket.get(key), bucket.get_many([key]), anext(bucket.watch(key))
    for each in (*reads, bucket.put(key, 1), bucket.delete(key)):
        with pytest.raises(TypeError, match="a key must be a text, not"):
            await each
