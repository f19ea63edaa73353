"""The fixture `shop`, for the tests of repairs and cancels."""

import pytest

from quorate import BlockingClient
from tests.worker.steps.shop import Shop


@pytest.fixture
def shop(quorate_cluster, command_line):
    with BlockingClient(quorate_cluster.url) as client:
        yield Shop(quorate_cluster, client, command_line)
