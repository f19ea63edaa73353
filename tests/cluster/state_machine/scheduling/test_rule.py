"""The scheduler does what `reference_scheduler.next_lease` says, whatever its indexes look like.

`QUORATE_TEST_WORKLOADS=5000` with `--suite=search` runs more workloads.
"""

import os
import random
from collections import Counter
from functools import partial
from itertools import islice

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.flow_control import lines, saver_search
from quorate.cluster.state_machine.holding_back import streaks
from quorate.cluster.state_machine.records.ready import bundles
from quorate.cluster.state_machine.scheduling import batches, scheduler
from quorate.cluster.state_machine.snapshot.writer import dump
from tests.cluster.state_machine import workload
from tests.cluster.state_machine.copying import copy_of, load
from tests.cluster.state_machine.flow_control.busy_entries import (
    BatchWork,
    CrowdedWork,
    UrgentWork,
    Work,
)
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.cluster.state_machine.invariants import check
from tests.cluster.state_machine.scheduling.judging import Judge

SEED = int(os.environ.get("QUORATE_TEST_SEED", "0"))
WORKLOADS = int(os.environ.get("QUORATE_TEST_WORKLOADS", "200"))
PARTS = {"lease", "prefetch", "key", "rate", "turn", "weight", "started work", "saved units"}
PARTS |= {"round robin"}
TENANT_AWAITS_REPORTS = 542128371  # With this seed, a task without a tenant starts meanwhile.

pytestmark = pytest.mark.skipif(
    bool(os.environ.get("QUORATE_TEST_COMPILED")), reason="the judge cannot watch compiled calls"
)


class Watched(list):
    """The commands of an entry. After each, the scheduler must have leased all that it can."""

    def __init__(self, commands, judge, state):
        super().__init__(commands)
        self.judge, self.state = judge, state

    def __iter__(self):
        for command in super().__iter__():
            yield command
            self.judge.check_finished(self.state)


def apply(machine, index, commands, times):
    cluster_ms, wall_ms = times
    return machine.apply_entry(
        commands, index=index, term=1, cluster_time_ms=cluster_ms, wall_time_ms=wall_ms
    )


def judged_log(work, seen):
    """Run a workload before the judge. Return each entry with its result."""
    driver, log = work.driver, []
    machine = driver.machine
    with pytest.MonkeyPatch.context() as patch:
        judge = Judge(patch)
        for index, commands in enumerate(work.entries(), driver.index + 1):
            times = driver.cluster_ms, driver.wall_ms
            applied = apply(machine, index, Watched(commands, judge, machine.state), times)
            judge.check_finished(machine.state)
            log.append((index, commands, times, applied))
    seen.update(judge.seen)
    return log


def compare(seed, seen, kind=None):
    """The other thresholds must give the same leases and snapshots, also after a restart."""
    work = (kind or (CrowdedWork if seed % 2 else Work))(seed)
    start = list(dump(work.driver.machine))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(scheduler, "LEASES_MAX", 1_000 if seed % 5 else 2)
        log = judged_log(work, seen)
        end = list(dump(work.driver.machine))
        assert check(work.driver.machine) == []
        for threshold in (1, 1_000):
            patch.setattr(lines, "LINE_MIN", threshold)
            patch.setattr(bundles, "BUNDLED_MIN", threshold)
            patch.setattr(saver_search, "SEARCHES_MAX", threshold - 1)
            machine = load(start)
            for index, commands, times, applied in log:
                assert apply(machine, index, commands, times) == applied, (threshold, index)
                if index == 10 + seed % 30:
                    machine = load(list(dump(machine)))
            assert list(dump(machine)) == end, threshold


def compare_all(seeds, kind=None):
    """Return the parts of the rule that had a say."""
    seen = Counter()
    for seed in seeds:
        try:
            compare(seed, seen, kind)
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise
    return set(+seen)


@pytest.mark.slow
@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(54, 58), id="some"),
        pytest.param(range(54), id="more", marks=pytest.mark.long),
        pytest.param(range(SEED, SEED + WORKLOADS), id="new", marks=pytest.mark.search),
    ],
)
@pytest.mark.timeout(3 * WORKLOADS)
def test_the_indexes_agree_with_the_rule(seeds):
    assert compare_all(seeds) >= ({"lease"} if len(seeds) < 10 else PARTS)


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param([*range(4), TENANT_AWAITS_REPORTS], id="some", marks=pytest.mark.slow),
        pytest.param(range(4, 12), id="more", marks=pytest.mark.long),
        pytest.param(range(SEED, SEED + WORKLOADS), id="new", marks=pytest.mark.search),
    ],
)
@pytest.mark.timeout(3 * WORKLOADS)
def test_batches_agree_with_the_rule(seeds):
    assert compare_all(seeds, BatchWork) >= {"batch", "gathering"}


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(2), id="some", marks=pytest.mark.slow),
        pytest.param(range(2, 12), id="more", marks=pytest.mark.long),
        pytest.param(range(SEED, SEED + WORKLOADS), id="new", marks=pytest.mark.search),
    ],
)
@pytest.mark.timeout(3 * WORKLOADS)
def test_urgent_workflows_agree_with_the_rule(seeds):
    assert "urgency" in compare_all(seeds, UrgentWork)


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(1, 2), id="some", marks=pytest.mark.slow),
        pytest.param(range(2, 12), id="more", marks=pytest.mark.long),
        pytest.param(range(SEED, SEED + WORKLOADS), id="new", marks=pytest.mark.search),
    ],
)
@pytest.mark.timeout(9 * WORKLOADS)
def test_workers_that_are_held_back_agree_with_the_rule(seeds, monkeypatch):
    for name, value in {"FAILURES_MIN": 1, "EVIDENCE_MIN": 1, "SETTLING_MS": -(10**9)}.items():
        monkeypatch.setattr(streaks, name, value)

    def failing(kind, seed):
        work = kind(seed)
        work.steps += [work.fail] * 4
        return work

    seen = [compare_all(seeds, partial(failing, kind)) for kind in (Work, CrowdedWork, BatchWork)]

    assert "held back" in set.union(*seen)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "wrong"),
    [
        ("_wait_ms", lambda *_: 0),
        ("REGATHER_MS", 0),
        ("is_full", lambda *_: False),
        ("awaits_reports", lambda *_: False),
        ("_may_ride", lambda *_: True),
        ("_size_for", lambda _task, batching: batching.size),
        ("_order", lambda each: -each.tasks.first.sort_key),
    ],
)
def test_the_judge_finds_a_planted_bug_in_batches(name, wrong, monkeypatch):
    monkeypatch.setattr(batches, name, wrong)

    with pytest.raises(AssertionError):
        [judged_log(BatchWork(seed), Counter()) for seed in range(50)]


@pytest.mark.slow
@pytest.mark.parametrize("log", [workload.entries, workload.workflow_entries])
def test_the_rule_holds_among_the_commands_of_all_features(log, monkeypatch):
    judge = Judge(monkeypatch)

    for seed in range(4):
        list(log(random.Random(seed), 320))

    assert judge.seen["lease"] > 50


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_the_rule_holds_from_the_upgrade_on(seed, monkeypatch):
    work, judge = CrowdedWork(seed, version=4), Judge(monkeypatch)
    entries = work.entries()
    for commands in islice(entries, 15):
        work.driver.entry(*commands)

    work.driver.do(RaiseVersion(NEWEST_VERSION))

    judge.check_finished(work.driver.machine.state)
    assert copy_of(work.driver.machine).version == NEWEST_VERSION


def test_the_example_of_the_manual():
    driver = FlowDriver()
    driver.limit("api", concurrency=4)
    driver.worker("busy", slots=2, queues=("other",))
    driver.submit("x", "y", queue="other", limits=(("api", 1),))
    driver.submit("a1", "a2", queue="mail", tenant="acme", key="k")
    driver.submit("a3", queue="mail", tenant="acme")
    driver.submit("big", queue="reports", limits=(("api", 3),))
    driver.submit("small", queue="reports", limits=(("api", 1),))
    driver.submit("r1", queue="reports")
    driver.submit("b1", queue="mail", tenant="bolt")

    driver.worker(slots=6, queues=("mail", "reports"))
    assert driver.held() == ["a1", "r1", "b1", "a3"]

    driver.complete("x")
    assert driver.held()[4:] == ["big"]
