"""Generated deployments keep an agent's past, and the ledger notices each rule that is missing."""

import random

import pytest

from quorate.pydantic_ai.calls import Call
from quorate.pydantic_ai.runs import DurableAgentRun
from quorate.pydantic_ai.usage import Spending
from quorate.worker.steps.conditions import Deadline
from tests.pydantic_ai.deployments import programs, trial
from tests.seeds import SEED

pytestmark = pytest.mark.integration


@pytest.mark.parametrize(
    "seeds", [range(4), pytest.param(range(SEED, SEED + 50), marks=pytest.mark.search)]
)
def test_no_deployment_changes_the_past(seeds):
    for ledger in (trial.run(each).ledger for each in seeds):
        assert not ledger.faults, "\n".join(ledger.lines)


@pytest.mark.search
@pytest.mark.parametrize(
    "rules",
    [
        [(DurableAgentRun, "_objection")],
        [(DurableAgentRun, "check_error")],
        [(DurableAgentRun, "conclude_turn")],
        [(DurableAgentRun, "stop"), (Call, "_has_passed")],
        [(Spending, "recall")],
    ],
    ids=lambda rules: rules[-1][1],
)
def test_the_ledger_notices_a_planted_bug(monkeypatch, rules):
    for owner, name in rules:
        monkeypatch.setattr(owner, name, lambda *_: None)

    assert any(trial.run(seed).ledger.faults for seed in range(100))


@pytest.mark.search
def test_the_ledger_notices_a_timeout_that_does_not_fire(monkeypatch):
    def may_time_out(seed):
        code, _plans = programs.generate(random.Random(seed))
        is_slow = any(each["kind"] == "slow task" for each in code.tools.values())
        return is_slow and code.agent["timeout"] == 70

    monkeypatch.setattr(Deadline, "limits", lambda *_: False)
    faults = (trial.run(seed).ledger.faults for seed in filter(may_time_out, range(300)))

    assert any("a timeout has not fired" in each for each in faults)
