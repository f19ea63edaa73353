"""A user's crash tests for `pairs.py`. `test_verdicts.py` runs them, and half of them must fail."""

import pytest

from tests.testing.crashes import pairs, world


@pytest.fixture(autouse=True)
def _new_world(tmp_path, monkeypatch):
    monkeypatch.setenv(world.DIRECTORY, str(tmp_path))


@pytest.mark.quorate_crashes
@pytest.mark.parametrize(
    ("handler", "effect"),
    [
        pytest.param(each, effect, id=each.__name__)
        for *both, effect in pairs.PAIRS
        for each in both
    ],
)
def test_once(quorate_cluster, handler, effect):
    quorate_cluster.serve(handler, pairs.follow_up)

    handler.submit()
    quorate_cluster.run_until_idle()

    assert world.count(effect) == 1


@pytest.mark.quorate_crashes(cancels=True, lost_answers=True)
@pytest.mark.parametrize(
    "handler", [pytest.param(each, id=each.__name__) for both in pairs.SAGAS for each in both]
)
def test_saga(quorate_cluster, handler):
    quorate_cluster.serve(handler)

    handler.submit()
    quorate_cluster.run_until_idle()

    assert world.count("charge") == world.count("shipment")
