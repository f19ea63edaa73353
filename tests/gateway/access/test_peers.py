"""What nodes sign over HTTP follows the replacement of their secret."""

import pytest

from quorate.gateway.access.peers import Peers


@pytest.mark.parametrize(
    ("secret", "is_accepted"), [(b"first", True), (b"second", True), (b"former", False)]
)
def test_requests_and_links_need_one_of_the_two_secrets(secret, is_accepted):
    node, other = Peers("node1", b"first", second_secret=b"second"), Peers("node2", secret)

    _, proof = other.headers("node1", "/cluster")["Authorization"].split()

    assert (node.caller("GET", "/cluster", proof) is not None) is is_accepted
    assert node.is_link_key(other.link_key("a.html"), "a.html") is is_accepted
