"""Generated deployments keep an agent's past, and the ledger notices each rule that is missing."""

import pytest

from quorate.pydantic_ai.calls import Call
from quorate.pydantic_ai.runs import DurableAgentRun
from quorate.pydantic_ai.usage import Spending
from quorate.worker.steps.conditions import Deadline
from tests.pydantic_ai.deployments import trial
from tests.seeds import SEED

pytestmark = pytest.mark.long


@pytest.mark.parametrize(
    "seeds", [range(4), pytest.param(range(SEED, SEED + 50), marks=pytest.mark.search)]
)
def test_no_deployment_changes_the_past(seeds):
    for ledger in (trial.run(each).ledger for each in seeds):
        assert not ledger.faults, "\n".join(ledger.lines)


@pytest.mark.parametrize(
    ("rules", "seed"),
    [
        pytest.param([(DurableAgentRun, "_objection")], 28, id="_objection"),
        pytest.param([(DurableAgentRun, "check_error")], 56, id="check_error"),
        pytest.param([(DurableAgentRun, "conclude_turn")], 69, id="conclude_turn"),
        pytest.param([(DurableAgentRun, "stop"), (Call, "_has_passed")], 4, id="_has_passed"),
        pytest.param([(Spending, "recall")], 1, id="recall"),
    ],
)
def test_the_ledger_notices_a_planted_bug(monkeypatch, rules, seed):
    for owner, name in rules:
        monkeypatch.setattr(owner, name, lambda *_: None)

    assert trial.run(seed).ledger.faults


def test_the_ledger_notices_a_timeout_that_does_not_fire(monkeypatch):
    monkeypatch.setattr(Deadline, "limits", lambda *_: False)

    assert "a timeout has not fired" in trial.run(156).ledger.faults
