"""The roles that a temporary queue on a topic exchange needs."""

import pytest
from kombu import Connection, Exchange, Queue
from kombu.exceptions import OperationalError

from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.testing.cluster import MemoryCluster
from tests.celery.conftest import WAIT

pytestmark = pytest.mark.long

NEWS = Exchange("news", "topic")


def send_one(tmp_path, roles):
    token, tokens_file = new_token(), tmp_path / "tokens.toml"
    tokens_file.write_text(format_token(token_of("reader", digest_of(token), roles, ["shop.*"])))
    queue, bodies = Queue("mine", NEWS, "#", auto_delete=True), []
    with (
        MemoryCluster(tokens_file=tokens_file) as cluster,
        Connection(cluster.url.replace("http://", f"quorate://:{token}@") + "/shop") as connection,
        connection.Consumer(queue, callbacks=[lambda body, _: bodies.append(body)], no_ack=True),
    ):
        connection.Producer().publish("hello", exchange=NEWS, routing_key="sport")
        while not bodies:
            connection.drain_events(timeout=WAIT)
    return bodies


def test_the_roles_that_the_manual_names_are_enough(tmp_path):
    assert send_one(tmp_path, ["store", "work", "submit"]) == ["hello"]


@pytest.mark.parametrize("missing", ["store", "work", "submit"])
def test_a_missing_role_is_named(tmp_path, missing):
    with pytest.raises(OperationalError, match=f"role {missing}"):
        send_one(tmp_path, sorted({"topics", "store", "work", "submit"} - {missing}))


@pytest.mark.parametrize("count", ["message_count", "consumer_count"])
def test_the_length_of_a_queue_names_the_role_that_it_needs(tmp_path, count):
    token, tokens_file = new_token(), tmp_path / "tokens.toml"
    tokens_file.write_text(format_token(token_of("web", digest_of(token), ["submit"], ["shop.*"])))
    with (
        MemoryCluster(tokens_file=tokens_file) as cluster,
        Connection(cluster.url.replace("http://", f"quorate://:{token}@") + "/shop") as connection,
    ):
        declared = connection.default_channel.queue_declare(queue="celery", durable=True)

    assert declared.queue == "celery"
    with pytest.raises(OperationalError, match="role read"):
        getattr(declared, count)
