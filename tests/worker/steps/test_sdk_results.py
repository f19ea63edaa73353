"""The answers of the real clients of OpenAI, AWS and Stripe can be the results of steps."""

import json
import subprocess
import sys
import threading
import time
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import boto3
import openai
import pydantic
import pytest
import stripe

from quorate import task
from tests.worker.steps.trail import started

pytestmark = pytest.mark.slow

KEY = "made-up-key"
MESSAGE = {"role": "assistant", "content": '{"stars": 5}'}
ANSWERS = {
    "/chat/completions": {
        "id": "chat_1",
        "object": "chat.completion",
        "choices": [{"index": 0, "finish_reason": "stop", "message": MESSAGE}],
        "unknown_to_the_client": [1],
    },
    "/models": {"object": "list", "data": [{"id": "small", "object": "model"}]},
    "/": {"Table": {"CreationDateTime": 1_900_000_000}},
    "/v1/payment_intents": {
        "id": "pi_1",
        "object": "payment_intent",
        "latest_charge": {"id": "ch_1", "object": "charge"},
    },
}


class Review(pydantic.BaseModel):
    stars: int


class Services(BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("X-Request-Id", "req_1")
        self.end_headers()
        self.wfile.write(json.dumps(ANSWERS[self.path]).encode())

    do_POST = do_GET  # noqa: N815 - The base class looks for this name.


@pytest.fixture
def url():
    with ThreadingHTTPServer(("127.0.0.1", 0), Services) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def result_of(cluster, read, function, **arguments):
    """What *read* makes of a step's result in a replay, and the result as it is stored."""

    @task("flow")
    def flow(context):
        answer = context.step("ask", function, **arguments).result()
        context.sleep("rest", 0).result()
        return read(answer)

    handle = started(cluster, flow, replay=True)
    saved = handle.steps()[0]["result"]
    assert KEY not in json.dumps(saved)
    return handle.result(timeout=30), saved


def test_a_completion_of_openai(quorate_cluster, url):
    def read(answer):
        return answer.choices[0].message.content, answer.unknown_to_the_client

    with openai.OpenAI(base_url=url, api_key=KEY) as client:
        create = client.chat.completions.create
        result, _ = result_of(quorate_cluster, read, create, model="small", messages=[])

    assert result == [MESSAGE["content"], [1]]


def test_a_parsed_completion_of_openai(quorate_cluster, url):
    def ask():
        return client.chat.completions.parse(model="small", messages=[], response_format=Review)

    with openai.OpenAI(base_url=url, api_key=KEY) as client:
        result, _ = result_of(quorate_cluster, lambda it: it.choices[0].message.parsed.stars, ask)

    assert result == 5


def test_a_page_of_openai_is_saved_without_its_client(quorate_cluster, url):
    with openai.OpenAI(base_url=url, api_key=KEY) as client:
        result, _ = result_of(quorate_cluster, lambda page: page.data[0].id, client.models.list)

    assert result == "small"


def test_a_time_of_boto3_in_a_zone_with_summer_time(quorate_cluster, url, monkeypatch):
    def read(answer):
        return answer["Table"]["CreationDateTime"].astimezone(UTC).isoformat()

    keys = {"aws_access_key_id": KEY, "aws_secret_access_key": KEY}
    client = boto3.client("dynamodb", "us-east-1", endpoint_url=url, **keys)
    try:
        with monkeypatch.context() as zone:
            zone.setenv("TZ", "Europe/Berlin")
            time.tzset()
            result, _ = result_of(quorate_cluster, read, client.describe_table, TableName="orders")
    finally:
        time.tzset()
        client.close()

    assert result == datetime.fromtimestamp(1_900_000_000, UTC).isoformat()


def test_an_object_of_stripe_is_its_data_also_in_a_new_process(quorate_cluster, url, monkeypatch):
    def read(intent):
        with pytest.raises(stripe.AuthenticationError, match="without API credentials"):
            intent.capture()
        return isinstance(intent, stripe.PaymentIntent), intent.latest_charge.id

    monkeypatch.setattr(stripe, "api_base", url)
    create = stripe.StripeClient(KEY, base_addresses={"api": url}).v1.payment_intents.create
    result, saved = result_of(quorate_cluster, read, create, params={"amount": 1})
    program = (
        "from quorate.conversion import results, step_results;"
        f"print(step_results.of_classes({saved!r}, results.ANYTHING).id)"
    )

    assert result == [True, "ch_1"]
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "pi_1\n"
