"""What a tenant's handler submits belongs to that tenant, for erasures and for `debounce`."""

import asyncio
import contextvars
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorate import BlockingClient, Context, RequestRefused, batch_task, task
from tests.waiting import TIMEOUT_SECONDS, until

pytestmark = pytest.mark.slow

shared_pool = ThreadPoolExecutor(1)


@task("mail")
def mail(text: str) -> str:
    return text


def send(text):
    return mail.submit(text).id


@task("own_pool")
def own_pool(text: str) -> None:
    with ThreadPoolExecutor() as pool:
        list(pool.map(send, [text]))


@task("nested_pools")
def nested_pools(text: str) -> None:
    shared_pool.submit(own_pool, text=text).result()


@task("loop_pool")
async def loop_pool(text: str) -> None:
    await asyncio.get_running_loop().run_in_executor(None, send, text)


@task("process_pool", process=True)
def process_pool(text: str) -> None:
    shared_pool.submit(send, text).result()


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as made:
        yield made


def erase(client, tenant):
    operation = client.erase_tenant(tenant)
    until(lambda: client.erasure(operation)["stage"] == "finished")


def mails(client, **filters):
    return sorted(each["data"] for each in client.tasks(type="mail", **filters))


def test_an_erasure_waits_for_a_plain_handler_without_options(quorate_cluster, client):
    has_begun, may_end, refusals = threading.Event(), threading.Event(), []

    @task("long")
    def long(text: str) -> None:
        has_begun.set()
        may_end.wait(TIMEOUT_SECONDS)
        try:
            send(text)
        except RequestRefused as error:
            refusals.append(error.code)

    quorate_cluster.serve(long)
    long.using(tenant="acme").submit("address")
    assert has_begun.wait(TIMEOUT_SECONDS)

    operation = client.erase_tenant("acme")
    (worker,) = until(lambda: [each for each in client.workers() if each["blocked_slots"]])
    until(lambda: client.worker(worker["id"])["last_heartbeat"] > worker["last_heartbeat"])
    waiting = client.erasure(operation)
    may_end.set()
    until(lambda: client.erasure(operation)["stage"] == "finished")

    assert (waiting["stage"], waiting["workers"]) == ("handlers", [worker["id"]])
    assert (refusals, mails(client)) == (["tenant_erasing"], [])


@pytest.mark.parametrize("handler", [own_pool, nested_pools, loop_pool, process_pool])
def test_what_a_thread_pool_submits_is_derived_from_the_run(quorate_cluster, client, handler):
    quorate_cluster.serve(handler)

    for tenant in ("acme", "other"):
        handler.using(tenant=tenant).submit(tenant).result(timeout=TIMEOUT_SECONDS)
    shared_pool.submit(send, "nobody").result()
    erase(client, "acme")

    assert (mails(client), mails(client, tenant="other")) == (["nobody", "other"], ["other"])


def test_a_second_erasure_finds_what_was_submitted_after_the_run(quorate_cluster, client):
    left = []

    @task("leave")
    def leave() -> None:
        left.append(contextvars.copy_context())  # As `asyncio.to_thread` does.

    quorate_cluster.serve(leave)
    leave.using(tenant="acme").submit().result(timeout=TIMEOUT_SECONDS)
    erase(client, "acme")

    left[0].run(send, "address")
    erase(client, "acme")

    assert mails(client) == []


def submit_for(cluster, tenants, submit, *, depth=0):
    """Call *submit* in a task of each tenant, or in one that is *depth* tasks away from that."""

    @task("relay")
    def relay(tenant: str, depth: int) -> None:
        relay.submit(tenant, depth - 1) if depth else submit(tenant)

    cluster.serve(relay)
    for tenant in tenants:
        relay.using(tenant=tenant).submit(tenant, depth)
        cluster.run_until_idle()


@pytest.mark.parametrize("depth", [0, 1])
def test_each_tenant_has_its_own_debounced_keys(quorate_cluster, client, depth):
    debounced = mail.using(debounce=600, unique_key="profile")
    debounced.submit("nobody")
    debounced.using(tenant="a").submit("older")

    submit_for(quorate_cluster, "abb", debounced.submit, depth=depth)

    assert mails(client) == ["a", "b", "nobody"]
    erase(client, "a")
    assert mails(client) == ["b", "nobody"]


@pytest.mark.parametrize(
    "options",
    [
        {"debounce": 600},
        {"debounce": 600, "unique_key": "sitemap", "tenant": "all"},
        {"unique": "unfinished"},
        {"unique": 600, "unique_key": "sitemap", "tenant": "all"},
        {"idempotency_key": "sitemap"},
    ],
    ids="+".join,
)
def test_tenants_still_share_a_task_for_the_same_work(quorate_cluster, client, options):
    shared = mail.using(**options)
    shared.submit("same")

    submit_for(quorate_cluster, "ab", lambda _tenant: shared.submit("same"))

    assert mails(client) == ["same"]


def test_a_task_with_a_tenant_of_its_own_is_not_derived(quorate_cluster, client):
    submit_for(quorate_cluster, "a", mail.using(tenant="books").submit)

    erase(client, "a")

    assert mails(client) == ["a"]


@pytest.mark.parametrize(("tenants", "left"), [("aa", []), ("ab", ["a b"])])
def test_a_batch_of_derived_tasks_passes_on_their_only_tenant(
    quorate_cluster, client, tenants, left
):
    @batch_task("collect", size=2, wait=600)
    def collect(_context: Context, texts: list[str]) -> None:
        send(" ".join(sorted(texts)))

    submit_for(quorate_cluster, tenants, collect.submit)
    quorate_cluster.serve(collect)
    until(lambda: mails(client))

    erase(client, "a")

    assert mails(client) == left
