"""Each test of encrypted values has a key."""

import pytest

from quorate import BlockingClient
from tests.encryption.judge import KEY, VARIABLE
from tests.worker.cheap_workers import cheap_workers  # noqa: F401 - pytest finds it here.


@pytest.fixture(autouse=True)
def use_keys(monkeypatch):
    def use(*keys):
        monkeypatch.setenv(VARIABLE, ",".join(keys))

    use(KEY)
    return use


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as made:
        yield made
