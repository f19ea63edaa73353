"""Webhooks reach a receiver on this host, which verifies them with the reference library."""

import base64
import json
import re
import runpy
import ssl
from datetime import datetime, timedelta
from pathlib import Path

import pytest
import trustme
from standardwebhooks import Webhook, WebhookVerificationError

from quorate import Context, task, webhook
from quorate.worker import webhooks
from quorate.worker.webhooks import DeliveryFailed
from tests.worker.steps.trail import started
from tests.worker.webhook_receiver import receiving

pytestmark = pytest.mark.slow

OLD, NEW = (f"whsec_{base64.b64encode(key).decode()}" for key in (b"\xfe" * 24, b"n" * 64))


@pytest.fixture
def receiver(monkeypatch):
    with receiving(monkeypatch) as server:
        yield server


@pytest.fixture
def deliver(quorate_cluster, receiver):
    """Submit a webhook, and return its task after the last attempt."""

    def run(data=None, **options):
        hook = webhook("hooks.billing", **{"url": receiver.url, "secrets": [OLD], **options})
        quorate_cluster.serve(hook)
        handle = hook.submit(data)
        quorate_cluster.run_until_idle(raise_failures=False)
        return handle.task()

    return run


def assert_nothing_leaks(stored):
    assert not [text for text in ("hidden", "127.0.0.1", OLD[6:]) if text in json.dumps(stored)]


def test_each_secret_verifies_a_delivery(deliver, receiver):
    stored = deliver({"data": "Grüße 😀", "file": b"\0"}, secrets=[OLD, NEW.rstrip("=") + "\n"])

    ((body, headers),) = receiver.requests
    message = Webhook(OLD).verify(body, headers)
    assert Webhook(NEW).verify(body, headers) == message
    assert datetime.fromisoformat(message.pop("timestamp")).utcoffset() == timedelta()
    data = {"data": "Grüße 😀", "file": {"$bytes": "AA=="}}
    assert message == {"type": "hooks.billing", "data": data}
    assert (stored["id"], stored["status"]) == (headers["webhook-id"], "completed")
    with pytest.raises(WebhookVerificationError):
        Webhook(b"another secret").verify(body, headers)


def test_a_child_has_the_time_of_its_submission_in_each_attempt(quorate_cluster, receiver):
    hook, receiver.answers = webhook("hooks.child", url=receiver.url, secrets=[OLD]), [500]

    @task("parent")
    async def parent(context: Context) -> None:
        await context.step("tell", hook, 1)

    quorate_cluster.serve(parent, hook)
    parent.submit()
    quorate_cluster.run_until_idle()

    (child,) = quorate_cluster.submitted(hook)
    times = [json.loads(body)["timestamp"] for body, _headers in receiver.requests]
    assert (child["id"][14], times) == ("8", [child["created_at"]] * 2)


# Python 3.15 warns when it formats a traceback of code that `runpy` has run.
@pytest.mark.filterwarnings("ignore:Module globals is missing a __spec__.loader")
def test_the_examples_of_the_manual_run(quorate_cluster, receiver, monkeypatch, tmp_path, capsys):
    page = (Path(__file__).parents[2] / "docs/guide/webhooks.md").read_text()
    (tmp_path / "shop.py").write_text("".join(re.findall(r"```python\n(.*?)```", page, re.DOTALL)))
    monkeypatch.setenv("BILLING_URL", receiver.url)
    monkeypatch.setenv("BILLING_SECRET", OLD)
    shop = runpy.run_path(tmp_path / "shop.py")
    quorate_cluster.serve(*map(shop.get, ("billing", "charge", "alert", "export", "refund")))

    for name, *arguments in (("charge", 500), ("refund", 7), ("export",)):
        shop[name].submit(*arguments)
        quorate_cluster.run_until_idle(raise_failures=False)

    charged, refunded = (shop["receive"](*request) for request in receiver.requests)
    assert (charged["result"], refunded) == ("charged 500 cents", {"refunded": 7})
    assert f"```text\n{capsys.readouterr().out}```" in page


def test_one_message_is_tried_twelve_times_in_two_to_three_days(deliver, receiver):
    receiver.answers = [500] * 13

    stored = deliver()

    began, ended = (datetime.fromisoformat(stored[at]) for at in ("created_at", "finished_at"))
    assert timedelta(days=2) < ended - began < timedelta(days=3)
    assert (stored["status"], len(receiver.requests)) == ("failed", 12)
    assert len({(body, headers["webhook-id"]) for body, headers in receiver.requests}) == 1


@pytest.mark.parametrize(
    ("answer", "requests", "error"),
    [
        (410, 1, "status 410"),
        (404, 2, "status 404"),
        (307, 2, "status 307; redirects are not followed"),
        (b"", 2, "the request failed: AnswerNotReceived"),
        (b"/hidden is not HTTP\r\n\r\n", 2, "the request failed: ClientResponseError"),
    ],
)
def test_an_error_does_not_contain_the_address(deliver, receiver, answer, requests, error):
    receiver.answers = [answer] * 2

    stored = deliver(max_attempts=2)

    assert (stored["status"], len(receiver.requests)) == ("failed", requests)
    assert error in stored["error"]
    assert_nothing_leaks(stored)


@pytest.mark.parametrize(
    "rest",
    [
        b"content-security-policy: " + b"x" * 9_000 + b"\r\n\r\n",
        b"set-cookie: a=b\r\n" * 200 + b"\r\n",
        b"content-encoding: zstd\r\ncontent-length: 2\r\n\r\nok",
        b"content-encoding: gzip\r\ncontent-length: 2\r\n\r\nok",
        b"content-length: 20\r\n\r\nok",
        b"server: a\r\nserver: b\r\n\r\n",
    ],
    ids=["long", "many", "zstd", "bad gzip", "short body", "repeated"],
)
async def test_a_success_counts_despite_unusual_headers_or_an_unreadable_body(receiver, rest):
    receiver.answers = [b"HTTP/1.1 200 OK\r\n" + rest]

    await webhook("hook", url=receiver.url, secrets=[OLD])(Context(), 7)

    assert len(receiver.requests) == 1


@pytest.mark.parametrize(
    ("asked", "hours"),
    [
        ("7200", 2),
        ("Tue, 01 Jan 2030 15:00:00 GMT\r\ndate: Tue Jan  1 12:00:00 2030", 3),
        pytest.param("9" * 5_000, 24, id="huge"),
        ("0", 1),
        ("soon", 1),
    ],
)
def test_retry_after_lengthens_the_delay(deliver, receiver, asked, hours):
    receiver.answers = [f"HTTP/1.1 429 Slow down\r\nretry-after: {asked}\r\n\r\n".encode()] * 2

    stored = deliver(max_attempts=2, backoff={"initial": timedelta(hours=1)})

    began, ended = (datetime.fromisoformat(stored[at]) for at in ("created_at", "finished_at"))
    assert round((ended - began) / timedelta(hours=1)) == hours
    assert stored["error"] == "DeliveryFailed: the receiver answered with the status 429"


@pytest.mark.parametrize(
    ("entry", "in_url", "login"),
    [("default", "", b""), ("default", "ann:a@", b"ann:a"), ("machine 127.0.0.1", "", b"bob:b")],
)
async def test_a_receiver_gets_only_a_login_that_is_meant_for_it(
    receiver, monkeypatch, tmp_path, entry, in_url, login
):
    (tmp_path / "netrc").write_text(f"{entry} login bob password b")
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    url = f"http://{in_url}127.0.0.1:{receiver.server_port}"

    await webhook("hook", url=url, secrets=[OLD])(Context(), 7)

    sent = receiver.requests[0][1].get("Authorization", "")
    assert base64.b64decode(sent.removeprefix("Basic ")) == login


def test_a_refused_connection_is_explained(deliver, receiver):
    receiver.shutdown()
    receiver.server_close()

    stored = deliver(max_attempts=1)

    assert stored["error"] == "DeliveryFailed: the request failed: Connection refused"
    assert_nothing_leaks(stored)


def test_an_unknown_certificate_is_refused(deliver, receiver):
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    trustme.CA().issue_cert("127.0.0.1").configure_cert(tls)
    accept = receiver.get_request
    receiver.get_request = lambda: (tls.wrap_socket(accept()[0], server_side=True), None)

    stored = deliver(url=receiver.url.replace("http", "https"), max_attempts=1)

    assert ("certificate is not trusted" in stored["error"], receiver.requests) == (True, [])
    assert_nothing_leaks(stored)


async def test_a_silent_receiver_fails_the_attempt(receiver, monkeypatch):
    monkeypatch.setattr(webhooks, "RESPONSE_SECONDS", 0.1)
    receiver.answers = ["never"]

    with pytest.raises(DeliveryFailed, match="did not answer within") as caught:
        await webhook("hook", url=receiver.url, secrets=[OLD])(Context(), None)

    assert caught.value.__context__ is None


async def test_the_option_timeout_replaces_the_usual_one(deliver, receiver, monkeypatch):
    monkeypatch.setattr(webhooks, "RESPONSE_SECONDS", 0)

    await webhook("hook", url=receiver.url, secrets=[OLD], timeout=timedelta(minutes=1))(
        Context(), 7
    )

    assert deliver(timeout=60, max_attempts=1)["status"] == "completed"


async def test_headers_of_ones_own_replace_the_defaults(receiver, monkeypatch, tmp_path):
    (tmp_path / "netrc").write_text("machine 127.0.0.1 login bob password b")
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    url = f"http://127.0.0.1:{receiver.server_port}"
    headers = {"Authorization": "Bearer a\n", "User-Agent": "Shop", "X-Tenant": "7"}

    await webhook("hook", url=url, secrets=[OLD], headers=headers)(Context(), 7)

    assert [receiver.requests[0][1][name.lower()] for name in headers] == ["Bearer a", "Shop", "7"]


def sent_ids(receiver):
    return [(json.loads(body)["data"], each["webhook-id"]) for body, each in receiver.requests]


def test_each_call_of_a_run_has_an_id_that_its_retry_repeats(quorate_cluster, receiver):
    hook = webhook("hook", url=receiver.url, secrets=[OLD])

    @task("caller")
    async def caller(context: Context):
        for data in "abab" if context.attempt == 1 else "baab":
            await hook(context, data)
        assert context.attempt == 2

    quorate_cluster.serve(caller)
    caller.submit()
    quorate_cluster.run_until_idle()

    sent = sent_ids(receiver)
    assert len({id_ for _, id_ in sent}) == 4
    assert sorted(sent[:4]) == sorted(sent[4:])


@pytest.mark.parametrize("is_in_step", [False, True])
def test_a_retry_that_begins_with_another_call_gives_it_another_id(
    quorate_cluster, receiver, is_in_step
):
    hook = webhook("hook", url=receiver.url, secrets=[OLD])
    receiver.answers, unsent = [204, 500], ["ann", "bob"]

    async def send_all(context):
        while unsent:
            await hook(context, unsent[0])
            del unsent[0]

    @task("caller")
    async def caller(context: Context):
        await (context.step("send", send_all, context) if is_in_step else send_all(context))

    quorate_cluster.serve(caller)
    caller.submit()
    quorate_cluster.run_until_idle()

    (_, of_ann), (_, of_bob), (_, of_retry) = sent_ids(receiver)
    assert of_ann != of_bob == of_retry


def test_a_call_between_steps_stops_the_workflow(quorate_cluster, receiver):
    hook = webhook("hook", url=receiver.url, secrets=[OLD])

    @task("flow")
    async def flow(context: Context):
        await hook(context, "paid")
        await context.sleep("rest", 1)

    error = started(quorate_cluster, flow).task()["error"]

    assert ("the webhook 'hook' outside a step" in error, len(receiver.requests)) == (True, 1)


def test_the_steps_of_a_workflow_send_ids_of_their_own(quorate_cluster, receiver):
    hook = webhook("hook", url=receiver.url, secrets=[OLD])
    receiver.answers = [204, 500]

    @task("flow")
    async def flow(context: Context):
        for _ in range(2):
            await context.step("tell", lambda: hook(context, "same"))

    quorate_cluster.serve(flow, replay=True)
    flow.submit()
    quorate_cluster.run_until_idle()

    first, second, its_retry = sent_ids(receiver)
    assert first != second == its_retry


def test_the_retries_after_a_retry_after_keep_their_jitter(quorate_cluster, receiver):
    receiver.answers = [b"HTTP/1.1 429 Slow down\r\nretry-after: 3000\r\n\r\n"] * 20
    quorate_cluster.serve(hook := webhook("hook", url=receiver.url, secrets=[OLD]))

    handles = [hook.submit(number) for number in range(20)]
    quorate_cluster.advance(0)

    times = [datetime.fromisoformat(each.task()["retry_at"]) for each in handles]
    assert max(times) - min(times) > timedelta(minutes=1)


@pytest.mark.parametrize("listed", ["127.0.0.1", "a.example, 127.0.0.1:{port}", "*"])
async def test_no_proxy_is_obeyed(receiver, monkeypatch, free_port, listed):
    monkeypatch.setenv("http_proxy", f"127.0.0.1:{free_port}")
    hook = webhook("hook", url=receiver.url, secrets=[OLD])
    with pytest.raises(DeliveryFailed, match="the proxy cannot be reached"):
        await hook(Context(), 7)

    monkeypatch.setenv("no_proxy", listed.format(port=receiver.server_port))
    await hook(Context(), 7)

    assert len(receiver.requests) == 1


@pytest.mark.parametrize("start", ["http://", "", "bob:b@"])
async def test_the_proxy_of_the_environment_is_used(receiver, monkeypatch, free_port, start):
    monkeypatch.setenv("http_proxy", f"{start}127.0.0.1:{receiver.server_port}")

    await webhook("hook", url=f"http://127.0.0.1:{free_port}", secrets=[OLD])(Context(), 7)

    assert Webhook(OLD).verify(*receiver.requests[0])["data"] == 7
    assert ("Proxy-Authorization" in receiver.requests[0][1]) == ("@" in start)


@pytest.mark.parametrize(
    ("given", "message"),
    [
        *(({"url": url}, "url of") for url in ("hidden", "http://a:hidden", "http://a\n", None)),
        *(({"secrets": each}, "must be a list") for each in ("hidden", [], None)),
        *(({"secrets": [OLD, each]}, r"secrets\[1\]") for each in ("hidden", "hidden ü" * 8, None)),
        ({"headers": ["hidden"]}, "headers of the webhook 'hook' must be a dict"),
        ({"headers": {"X-Key: hidden": ""}}, "name 1 must be a header's name"),
        *(({"headers": {"X-Key": each}}, "value of X-Key") for each in ("hidden\nA: b", None)),
        ({"headers": {"Webhook-Id": "hidden"}}, "Webhook-Id cannot be changed"),
        ({"headers": {"Authorization": "hidden"}, "url": "http://a:hidden@b"}, "login in both"),
        ({"retries": 3}, "unknown options for task type 'hook': retries"),
    ],
)
def test_a_wrong_argument_is_named_but_not_shown(given, message):
    with pytest.raises((TypeError, ValueError), match=message) as caught:
        webhook("hook", **{"url": "http://127.0.0.1", "secrets": [OLD], **given})

    assert ("hidden" in str(caught.value), caught.value.__context__) == (False, None)
