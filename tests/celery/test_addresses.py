"""URLs, names and routing keys."""

import pytest
from kombu import Connection

from quorate.celery.address import parse_address, valid_name
from quorate.celery.bindings import Binding

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "url", ["quorates://:s3cret@a:1,b/shop", "quorates://u:s3cret@a:1/shop;quorates://b:5000"]
)
def test_a_connection_knows_all_nodes_and_hides_its_token(url):
    connection = Connection(url).clone()
    address = connection.transport.link.address

    assert address.urls == ("https://a:1", "https://b:5000")
    assert (address.token, address.queue("me@host")) == ("s3cret", "shop.me_40_host")
    assert "s3cret" not in f"{connection} {dict(connection.info(), password=None)}"


@pytest.mark.parametrize(
    ("url", "error"),
    [
        ("quorate://", "not a valid URL"),
        ("quorate://a:x", "not a valid node URL"),
        ("quorate://a?db=1", "unknown URL option 'db'"),
        ("quorate://a?priority=1", "rabbitmq or redis"),
    ],
)
def test_a_wrong_url_is_explained(url, error):
    with pytest.raises(ValueError, match=error):
        parse_address(url)


def test_long_names_stay_distinct():
    assert [len(name) for name in {valid_name("a" * 200 + end) for end in "xy"}] == [128, 128]


@pytest.mark.parametrize(
    ("pattern", "matching"),
    [("#", "a a.b a.b.c ab"), ("a.#", "a a.b a.b.c"), ("a.*", "a.b"), ("#.c", "a.b.c")],
)
def test_patterns_match_as_in_amqp(pattern, matching):
    binding = Binding("exchange", "topic", pattern, "queue")
    keys = [key for key in ("a", "a.b", "a.b.c", "ab") if key.startswith(binding.head)]

    assert list(filter(binding.matches, keys)) == matching.split()
