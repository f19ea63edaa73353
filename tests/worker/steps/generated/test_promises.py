"""Generated workflows have the right effects, wherever they are interrupted."""

from __future__ import annotations

import pytest

from tests.seeds import SEED
from tests.worker.steps.generated.advice import BillingTrials
from tests.worker.steps.generated.outages import OutageTrials
from tests.worker.steps.generated.trials import Settings, run_trials


@pytest.mark.parametrize(
    "count",
    [pytest.param(5, marks=pytest.mark.slow), pytest.param(30, marks=pytest.mark.long)],
)
def test_workflows_that_are_interrupted_at_one_point_have_the_right_effects(count):
    report = run_trials(Settings(seed=SEED, programs=count, points=1))

    assert not report.failures, report.text()


@pytest.mark.search
@pytest.mark.parametrize("points", [2, None], ids=["two points", "each point"])
def test_a_thousand_interrupted_workflows_have_the_right_effects(points):
    report = run_trials(Settings(seed=SEED, workflows=1_000, points=points))

    assert not report.failures, report.text()


@pytest.mark.parametrize(
    "count",
    [
        pytest.param(4, marks=pytest.mark.slow),
        pytest.param(20, marks=pytest.mark.long),
        pytest.param(300, marks=pytest.mark.search),
    ],
)
def test_following_the_printed_advice_charges_each_customer_once(count):
    report = run_trials(Settings(seed=SEED, programs=count), kind=BillingTrials)

    assert not report.failures, report.text()


@pytest.mark.parametrize(
    "count",
    [
        pytest.param(4, marks=pytest.mark.slow),
        pytest.param(20, marks=pytest.mark.long),
        pytest.param(300, marks=pytest.mark.search),
    ],
)
def test_bugs_and_outages_refund_nothing_and_charge_nobody_twice(count):
    report = run_trials(Settings(seed=SEED, programs=count), kind=OutageTrials)

    assert not report.failures, report.text()
