"""The default cluster of a process, and the functions that run before each submission."""

import threading
from contextvars import ContextVar

import pytest

from quorate import BlockingClient, Client, Context, Submission, configure, task
from quorate.base.errors import ConfigurationError
from quorate.client.before_submit import prepared
from quorate.client.credentials import Credentials
from quorate.client.defaults import cluster_of_test, cluster_of_worker, default_settings
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.testing import MemoryCluster
from tests.testing import shop
from tests.worker.working import working

request_id = ContextVar("request_id")


@task("greet", meta={"team": "shop"})
def greet(_context: Context, name: str) -> str:
    return name


def add_request_id(submission):
    submission.options.setdefault("meta", {})["request"] = request_id.get()


@pytest.fixture(autouse=True)
def _unconfigured(monkeypatch):
    monkeypatch.delenv("QUORATE_URL", raising=False)
    monkeypatch.delenv("QUORATE_TOKEN", raising=False)
    yield
    configure()


def test_each_source_of_addresses_overrides_the_one_before(monkeypatch):
    chosen = [default_settings().urls]
    monkeypatch.setenv("QUORATE_URL", "variable:1")
    chosen.append(default_settings().urls)
    with cluster_of_worker(["http://worker:1"], Credentials()):
        chosen.append(default_settings().urls)
        configure("configured:1")
        chosen.append(default_settings().urls)
        with cluster_of_test("http://test:1"):
            chosen.append(default_settings().urls)
    configure()
    chosen.append(default_settings().urls)

    hosts = ["127.0.0.1:5000", "variable:1", "worker:1", "configured:1", "test:1", "variable:1"]
    assert chosen == [(f"http://{host}",) for host in hosts]


@pytest.mark.parametrize(
    ("options", "token"),
    [
        ({"patience_seconds": 5}, "of-worker"),
        ({"urls": "worker:1,worker:2"}, "of-worker"),
        ({"urls": "elsewhere:1"}, None),
        ({"token": "configured"}, "configured"),
    ],
)
def test_the_worker_s_token_goes_only_to_its_own_cluster(options, token):
    configure(**options)

    with cluster_of_worker(["http://worker:1"], Credentials("of-worker")):
        assert default_settings().credentials.token == token


def test_a_later_call_of_configure_changes_only_what_it_names():
    configure("configured:1", patience_seconds=1, traceparent=str)

    configure(patience_seconds=5)

    assert default_settings().urls == ("http://configured:1",)
    assert default_settings().options == {"patience_seconds": 5, "traceparent": str}


@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"url": "a:1"}, TypeError, "unknown option 'url' of configure, expected one of: urls,"),
        ({"urls": "ftp://a"}, ConfigurationError, "'ftp://a' is not a valid node URL"),
        ({"token": "Bearer x"}, ConfigurationError, "has an invalid character"),
        ({"before_submit": print}, TypeError, "must be a list of functions"),
        ({"before_submit": [Client.close]}, TypeError, "must contain plain functions"),
    ],
)
def test_configure_refuses_mistakes_at_once(options, error, message):
    with pytest.raises(error, match=message):
        configure(**options)


def test_an_invalid_variable_is_named(monkeypatch):
    monkeypatch.setenv("QUORATE_URL", "ftp://a")

    with pytest.raises(ConfigurationError, match=r"^QUORATE_URL: 'ftp://a' is not"):
        default_settings()


@pytest.mark.slow
def test_a_handler_submits_to_the_default_cluster(quorate_cluster):
    quorate_cluster.serve(greet)

    assert greet.using(priority="high").submit(name="Ann").result(timeout=30) == "Ann"


async def test_a_handler_submits_without_blocking(quorate_cluster):
    quorate_cluster.serve(greet)

    handle = await greet.asubmit("Ann")

    assert await handle.result(timeout=30) == "Ann"


@pytest.mark.slow
async def test_handlers_of_all_kinds_submit_with_the_worker_s_token(tmp_path):
    token, tokens_file = new_token(), tmp_path / "tokens.toml"
    tokens_file.write_text(format_token(token_of("shop", digest_of(token), ["work", "submit"], [])))

    with MemoryCluster(tokens_file=tokens_file) as cluster:
        async with working(cluster.url, *shop.HANDING_ON, token=token), Client(token=token) as own:
            handles = [await own.submit(each) for each in shop.HANDING_ON]
            origins = {(await each.ended(timeout=60))["id"] for each in handles}

        tasks = cluster.submitted(shop.welcome)

    assert {(each["origin"], each["submitted_by"]) for each in tasks} == {
        (origin, "shop") for origin in origins
    }


def test_a_client_without_addresses_follows_the_default_cluster():
    with BlockingClient() as client:
        for name in ("first", "second"):
            with MemoryCluster() as cluster, BlockingClient(cluster.url) as direct:
                client.submit(greet, name)

                assert [each["data"] for each in direct.tasks()] == [name]


@pytest.mark.usefixtures("quorate_cluster")
async def test_before_submit_changes_each_submission_but_not_the_handler():
    configure(before_submit=[add_request_id])
    request_id.set("r1")

    async with Client() as client:
        one = await client.submit(greet, "Ann")
        (other,) = await client.submit_many([Submission("other")])

        assert (await one.task())["meta"] == {"team": "shop", "request": "r1"}
        assert (await other.task())["meta"] == {"request": "r1"}
    assert greet.options["meta"] == {"team": "shop"}


def test_before_submit_runs_on_the_thread_that_submits(quorate_cluster):
    configure(before_submit=[lambda _old: Submission("new", threading.current_thread().name)])

    with BlockingClient(quorate_cluster.url) as client:
        assert client.submit("old").task()["data"] == threading.current_thread().name


@pytest.mark.usefixtures("quorate_cluster")
def test_a_prepared_submission_is_not_changed_again_by_call():
    configure(before_submit=[add_request_id])
    request_id.set("when it was stored")
    stored = prepared(Submission("other"))
    request_id.set("when it was sent")

    with BlockingClient() as client:
        task_id = client.call("submit", stored.body())["task_id"]

        assert client.task(task_id)["meta"] == {"request": "when it was stored"}


def test_a_function_must_return_a_submission_or_nothing():
    configure(before_submit=[lambda _submission: {"meta": {}}])

    with pytest.raises(TypeError, match="expected a Submission or None"):
        prepared(Submission("other"))
