"""Which tasks a worker runs, and in which order."""

import pytest

from tests.celery.conftest import WAIT

pytestmark = pytest.mark.integration


def test_successes_failures_and_retries_have_the_same_states(on_both):
    def scenario(site):
        site.worker("solo", "--without-mingle")
        jobs = [site.job("add", 1, 2), site.job("fail_three_times"), site.job("retry_once")]
        results = [each.delay() for each in jobs]
        return [(repr(each.get(WAIT, propagate=False)), each.state) for each in results]

    assert on_both(scenario) == [
        ("3", "SUCCESS"),
        ("ValueError()", "FAILURE"),
        ("'second'", "SUCCESS"),
    ]
